//! The replica of a stopped node, as tools, backups and disaster recovery use it.

pub(crate) mod dump;
pub(crate) mod recovery;
mod state;
