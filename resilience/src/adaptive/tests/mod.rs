//! Unit, property and simulation tests of the adaptive limiter.

mod simulation;
mod state;
mod varying_latency;

use std::time::Duration;

use super::state_machine::AdaptiveLimiterCore;
use super::{AdaptiveLimiter, AdaptiveLimiterConfig, AdaptivePermit, LimitExceeded};
use crate::classification::Classification;
use crate::test_support::ms;
