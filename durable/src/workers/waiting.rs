//! How a worker waits for its next event, and how long it waits after a failure.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use crate::wall_time::WallTime;

/// The delays before a failed call to the store or to another node is repeated.
pub(crate) const RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(500);

/// The longest sleep before a wall time, because a step of the wall clock causes no event.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a worker runs again.
pub(crate) enum Woken<Finished, Signal> {
    /// One of its jobs has finished.
    Job(Finished),
    Signal(Signal),
    Timeout,
}

/// Waits until one of `jobs` finishes, `signal` completes, or it is `wake_at`. They take precedence
/// in that order, so that work which has begun is finished first.
pub(crate) async fn next_event<Job: Future, Signal: Future>(
    jobs: &mut FuturesUnordered<Job>,
    signal: Signal,
    wake_at: Option<Instant>,
) -> Woken<Job::Output, Signal::Output> {
    tokio::select! {
        biased;
        Some(finished) = jobs.next() => Woken::Job(finished),
        signal = signal => Woken::Signal(signal),
        Some(()) = OptionFuture::from(wake_at.map(sleep_until)) => Woken::Timeout,
    }
}

/// Returns how long to sleep at the wall time `now` for work that is `due` later.
pub(super) fn delay_until(due: WallTime, now: WallTime) -> Duration {
    debug_assert!(due > now, "work that is due must not wait");
    due.since(now).min(CLOCK_CHECK_INTERVAL)
}
