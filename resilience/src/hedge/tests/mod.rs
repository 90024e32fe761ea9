//! Tests of hedging: configuration, latency quantiles and concurrent attempts.

mod attempts;
mod config;
mod latencies;

use std::time::Duration;

use crate::test_support::ms;
