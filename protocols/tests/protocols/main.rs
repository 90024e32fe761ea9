//! Integration tests of the protocols as hosted by actors.

mod consistency;
mod disk;
mod fatal;
mod journal;
mod membership;
mod operations;
mod replicated_log;
mod sharding;
mod storage_wrapper;
mod two_phase;
