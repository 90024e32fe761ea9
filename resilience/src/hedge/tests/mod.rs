//! Tests of hedging: configuration, latency quantiles and concurrent attempts.

mod attempts;
mod config;
mod latencies;

use std::time::Duration;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
