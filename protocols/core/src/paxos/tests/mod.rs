//! Paxos tests: simulated clusters checked after every step, and manually driven single nodes.

use std::time::Duration;

use greenroom_machine::Machine;

use super::*;

mod cluster;
mod fault_injection;
mod peer;
mod rules;
mod test_node;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
