//! Settings, the latencies of the last calls, and races.

mod attempts;
mod config;
mod latencies;

use std::time::Duration;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
