//! The embedded Raft backend.
//!
//! Every node has a replica of every log, as a voter or as a learner, so all nodes can use all
//! components.

mod replicas;
pub(super) mod split_detector;

pub(super) use replicas::Raft;
