//! Messages as bytes, with the references and replies in them.

pub(super) mod directory;
#[cfg(feature = "testkit")]
pub(super) mod golden;
pub(super) mod lookup;
mod references;
pub(super) mod remote_message;
pub(super) mod versions;
