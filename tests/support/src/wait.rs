//! Waits for a condition by polling it, and fails the test when a time limit has passed.
//!
//! [`eventually`] suits most tests, on a paused clock as on a real one. [`wait_until`] is for
//! tests that wait for another thread. [`Wait`] sets other limits and intervals.

use std::fmt::{Debug, Display};
use std::panic::Location;
use std::thread;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// How long a wait in real time polls without sleeping.
const SPIN_DURATION: Duration = Duration::from_millis(100);

/// Waits until `condition` holds, with [`Wait::DEFAULT`]. `what` describes the condition.
#[track_caller]
pub fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    Wait::DEFAULT.until(what, condition)
}

/// Waits until `condition` holds, with [`Wait::REAL_TIME`].
#[track_caller]
pub fn wait_until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let timer = Timer::start(Wait::REAL_TIME, caller);
        while !condition() {
            timer.assert_time_is_left(&"the condition holds");
            timer.pause().await;
        }
    }
}

/// Blocks the thread until `condition` holds, for up to 30 s. This needs no runtime.
#[track_caller]
pub fn block_until(what: &str, mut condition: impl FnMut() -> bool) {
    let timer = Timer::start(Wait::REAL_TIME, Location::caller());
    while !condition() {
        timer.assert_time_is_left(&what);
        pause_thread();
    }
}

/// How long and how often a condition is polled.
///
/// The limit is checked between polls, so it does not interrupt a condition that hangs.
#[derive(Clone, Copy)]
#[must_use]
pub struct Wait {
    limit: Duration,
    pause: Pause,
}

/// What happens between two polls.
#[derive(Clone, Copy)]
enum Pause {
    Fixed(Duration),
    Growing,
    RealTime,
}

impl Wait {
    /// Polls every 100 ms for up to two minutes of tokio's clock.
    pub const DEFAULT: Self = Self::up_to(Duration::from_secs(120));

    /// Polls for up to 30 s of real time, and lets other tasks and threads run between polls.
    ///
    /// It uses no timer of tokio. So it does not advance a paused clock, and it also works while a
    /// blocked worker keeps the timers of the runtime from firing.
    pub const REAL_TIME: Self = Self {
        limit: Duration::from_secs(30),
        pause: Pause::RealTime,
    };

    /// Polls every 100 ms for up to `limit` of tokio's clock.
    pub const fn up_to(limit: Duration) -> Self {
        Self {
            limit,
            pause: Pause::Fixed(Duration::from_millis(100)),
        }
    }

    /// Sleeps for `interval` between polls.
    pub const fn every(mut self, interval: Duration) -> Self {
        self.pause = Pause::Fixed(interval);
        self
    }

    /// Sleeps for an eighth of the time waited so far, and for at least 5 ms. This saves CPU time
    /// in a simulation whose polls are expensive.
    pub const fn with_backoff(mut self) -> Self {
        self.pause = Pause::Growing;
        self
    }

    /// Waits until `condition` holds. `what` describes it in the panic message.
    #[track_caller]
    pub fn until(
        self,
        what: &str,
        mut condition: impl AsyncFnMut() -> bool,
    ) -> impl Future<Output = ()> {
        let caller = Location::caller();
        async move {
            let timer = Timer::start(self, caller);
            while !condition().await {
                timer.assert_time_is_left(&what);
                timer.pause().await;
            }
        }
    }

    /// Repeats `attempt` until it succeeds, and returns its value. The panic message has the last
    /// error.
    #[track_caller]
    pub fn until_ok<T, E: Debug>(
        self,
        mut attempt: impl AsyncFnMut() -> Result<T, E>,
    ) -> impl Future<Output = T> {
        let caller = Location::caller();
        async move {
            let timer = Timer::start(self, caller);
            loop {
                match attempt().await {
                    Ok(value) => return value,
                    Err(error) => {
                        timer.assert_time_is_left(&format_args!("this error ends: {error:?}"));
                    }
                }
                timer.pause().await;
            }
        }
    }
}

/// A wait in progress.
struct Timer {
    wait: Wait,
    caller: &'static Location<'static>,
    started_at: Instant,
    really_started_at: std::time::Instant,
}

#[expect(clippy::disallowed_methods, reason = "threads run in real time")]
impl Timer {
    fn start(wait: Wait, caller: &'static Location<'static>) -> Self {
        Self {
            wait,
            caller,
            started_at: Instant::now(),
            really_started_at: std::time::Instant::now(),
        }
    }

    fn elapsed(&self) -> Duration {
        match self.wait.pause {
            Pause::Fixed(_) | Pause::Growing => self.started_at.elapsed(),
            Pause::RealTime => self.really_started_at.elapsed(),
        }
    }

    fn assert_time_is_left(&self, what: &dyn Display) {
        let limit = self.wait.limit;
        assert!(
            self.elapsed() < limit,
            "{}: timed out after {limit:?} waiting until {what}",
            self.caller
        );
    }

    async fn pause(&self) {
        match self.wait.pause {
            Pause::Fixed(interval) => sleep(interval).await,
            Pause::Growing => sleep((self.elapsed() / 8).max(Duration::from_millis(5))).await,
            Pause::RealTime => {
                if self.elapsed() >= SPIN_DURATION {
                    pause_thread();
                }
                yield_now().await;
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "threads run in real time")]
fn pause_thread() {
    thread::sleep(Duration::from_millis(1));
}
