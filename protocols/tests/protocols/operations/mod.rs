//! Operator events in a cluster that runs gossip, replicated logs and shards.

mod addresses;
mod backups;
mod deployment;
mod duplicates;
mod logs;
mod random_faults;
mod warnings;
