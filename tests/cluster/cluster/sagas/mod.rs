//! Sagas on a cluster.

mod choreography;
mod deployments;
mod restores;
mod takeover;
mod waits;
