//! Operator events in a cluster that runs gossip and a replicated log.

mod addresses;
mod backups;
mod deployment;
mod duplicates;
mod storm;
mod warnings;
