//! The other components that a cluster hands out.

mod cache;
mod consistency;
mod leader_jobs;
mod lock_queues;
mod paxos;
mod pbft;
pub(super) mod placement;
mod rate_limiter;
mod replicator;
mod restored_transactions;
mod singleton_placement;
mod singletons;
mod transaction_ids;
pub(super) mod transactions;
