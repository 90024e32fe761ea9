//! The other components that a cluster hands out.

mod cache;
mod consistency;
mod leader_jobs;
mod paxos;
mod pbft;
pub(super) mod placement;
mod rate_limiter;
mod replicator;
mod restored_transactions;
mod singletons;
pub(super) mod transactions;
