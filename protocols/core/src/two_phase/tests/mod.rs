//! Two-phase commit tests, simulated and manually driven.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;

mod cluster;
mod costs;
mod fault_injection;
mod peer;
mod scenarios;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
