//! Sagas on a cluster.

mod choreography;
mod takeover;
mod waits;
