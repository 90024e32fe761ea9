//! Sagas on a cluster.

mod choreography;
mod restores;
mod takeover;
mod waits;
