//! The embedded Raft backend.
//!
//! Every node has a replica of every log, as a voter or as a learner, except that only voters have
//! the data logs.

mod replicas;
pub(super) mod split_detector;

pub(super) use replicas::Raft;
