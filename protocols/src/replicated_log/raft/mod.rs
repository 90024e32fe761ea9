//! The built-in Raft as the backend of a log: its handle, its journal and its transport.

pub(super) mod backup;
pub(super) mod bootstrap;
mod discard;
pub(super) mod event;
pub(super) mod handle;
pub(super) mod heartbeats;
pub(crate) mod journal;
pub(super) mod rpc;
pub(crate) mod stats;
pub(super) mod transport;
pub(super) mod verification;
