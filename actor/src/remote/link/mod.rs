//! A link to another node: who drives its session, over connections, with backpressure.

pub(in crate::remote) mod connection;
pub(in crate::remote) mod driver;
pub(in crate::remote) mod flow;
mod gather;
pub(in crate::remote) mod happens;
pub(super) mod instance;
pub(in crate::remote) mod long;
