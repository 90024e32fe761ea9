//! Two-phase commit tests, simulated and manually driven.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;
use crate::test_support::ms;

mod cluster;
mod costs;
mod fault_injection;
mod peer;
mod scenarios;
