//! Integration tests of the protocols as hosted by actors.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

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
