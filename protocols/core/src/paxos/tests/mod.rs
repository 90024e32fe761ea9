//! Nodes in the simulator, checked after every step, and one machine driven by hand.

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
