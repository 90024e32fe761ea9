//! Unit, model-based and simulation tests of load shedding.

mod codel;
mod simulation;
mod watermarks;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::Criticality::{Critical, CriticalPlus, Sheddable, SheddablePlus};
use super::codel::Codel;
use super::shed_probability::Watermarks;
use super::{CodelConfig, Criticality, LoadShedder, LoadShedderConfig, ShedReason};
use crate::test_support::ms;
