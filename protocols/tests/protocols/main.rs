//! Integration tests of the protocols as hosted by actors.

mod backup;
mod consistency;
mod disk;
mod disk_state;
mod durable;
mod fatal;
mod inspect;
mod journal;
mod membership;
mod operations;
mod replicated_log;
mod saga;
mod sharding;
mod storage_wrapper;
mod stored_values;
mod two_phase;
