//! Operational scenarios in a cluster that runs gossip, replicated logs and sharding.

mod addresses;
mod backups;
#[cfg(unix)]
mod certificates;
mod deployment;
mod duplicates;
mod logs;
mod metrics;
mod random_faults;
pub(crate) mod warnings;
