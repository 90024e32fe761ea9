//! The timer driver, which fires all of a system's timers from one thread or task.
//!
//! # Design
//!
//! There is one driver per system. One per process would be global state, and a paused clock
//! belongs to a single runtime.
//!
//! On a multi-threaded runtime, a driver task could be starved by a handler that never yields in
//! two ways, both of which have been observed. The handler can wake the driver into its worker's
//! LIFO slot, which other workers cannot steal from. Or it can occupy the worker that was polling
//! tokio's timers while the other workers sleep. A dedicated thread avoids both, and can abandon a
//! stuck actor even if no worker is free.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Context;
use std::thread::{self, Thread};
use std::time::Duration;

use greenroom_resilience::logging;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::deferred_wakeups::{DeferredWakeups, RegisterOutcome};
use super::wheel::{Wheel, WheelKey};
use crate::failure::suppress_panic;
use crate::sync::Mutex;

/// A callback that is invoked when a timer expires.
///
/// `fire` runs on the driver's thread or task, outside the lock, and must return quickly. A panic
/// in it, for example in a waker or a destructor, is logged and suppressed, because all other
/// timers depend on the same driver.
pub(crate) trait TimerCallback: Send + Sync {
    fn fire(self: Arc<Self>);
}

/// A handle for canceling a scheduled timer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimerId(WheelKey);

/// The timers of one system.
///
/// A separate `tokio::time::Sleep` for each ask's timeout costs four times as much as the ask
/// itself. Most timers are canceled long before they expire, so this driver is optimized for
/// scheduling and canceling. Like tokio's, its resolution is one millisecond, and a timer never
/// fires early.
pub(crate) struct TimerDriver {
    origin: Instant,
    state: Mutex<State>,
    /// Wakes the timer driver if it runs as a tokio task instead of on a dedicated thread.
    notify: Arc<Notify>,
    /// The driver's thread, if it runs on a dedicated one.
    thread: Arc<OnceLock<Thread>>,
    deferred_wakeups: Arc<DeferredWakeups>,
}

/// The delay of the shared timer that wakes tasks still waiting for an ask's reply, so that they
/// schedule their own timeout timers. An ask that is answered sooner never needs one. The delay is
/// negligible compared with a timeout of several seconds, and costs at most 50 timers per second.
pub(crate) const DEFERRED_WAKEUP_DELAY: Duration = Duration::from_millis(20);

struct State {
    wheel: Wheel<Arc<dyn TimerCallback>>,
    /// The tick until which the driver sleeps. Only a timer that is due earlier needs to wake it.
    next_wake_tick: u64,
}

impl TimerDriver {
    pub(crate) fn new(origin: Instant) -> Self {
        let state = State {
            wheel: Wheel::new(),
            next_wake_tick: u64::MAX,
        };

        Self {
            origin,
            state: Mutex::new(state),
            notify: Arc::default(),
            thread: Arc::default(),
            deferred_wakeups: Arc::new(DeferredWakeups::new()),
        }
    }

    /// Schedules `callback` to fire at `at`.
    pub(crate) fn schedule(&self, at: Instant, callback: Arc<dyn TimerCallback>) -> TimerId {
        let tick = self.ceil_tick(at);
        let (key, is_earliest) = {
            let mut state = self.state.lock();
            let key = state.wheel.insert(tick, callback);

            let is_earliest = tick < state.next_wake_tick;
            if is_earliest {
                state.next_wake_tick = tick;
            }

            (key, is_earliest)
        };

        if is_earliest {
            self.wake_driver();
        }

        TimerId(key)
    }

    /// Wakes the current task after a short delay, even if the thread that polls it is blocked.
    /// This is cheaper than scheduling a timer. Returns `false` if the wakeup could not be
    /// registered.
    #[inline]
    pub(crate) fn defer_wakeup(&self, cx: &mut Context<'_>) -> bool {
        if !self.has_thread() {
            // There is no driver thread, so wake the task after the other tasks have run.
            return pin!(tokio::task::yield_now()).poll(cx).is_pending();
        }

        match self.deferred_wakeups.register(cx.waker()) {
            RegisterOutcome::Registered => true,
            RegisterOutcome::NeedsTimer => {
                let wakeups = Arc::clone(&self.deferred_wakeups);
                self.schedule(instant_after(DEFERRED_WAKEUP_DELAY), wakeups);
                true
            }
            RegisterOutcome::SlotOccupied => false,
        }
    }

    /// Returns whether timers fire even while the runtime's threads are blocked.
    #[inline]
    pub(crate) fn has_thread(&self) -> bool {
        self.thread.get().is_some()
    }

    /// Starts the driver. It runs until the last reference to it is dropped, because an ask may
    /// outlive the system's actors and must still time out.
    ///
    /// On a multi-threaded runtime the driver gets a dedicated thread. Tokio's timers are driven by
    /// a worker, and another worker does not always take over, so a handler that never yields can
    /// stall them all. On a current-thread runtime the driver is a task, because that runtime's
    /// clock may be paused, and a handler that never yields blocks everything anyway.
    pub(crate) fn start(self: &Arc<Self>, runtime: &Handle) {
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            runtime.spawn(self.driver_task());
        } else if let Err(error) = self.spawn_driver_thread(runtime) {
            logging::warn!(%error, "failed to spawn the timer thread; running timers in a task");
            runtime.spawn(self.driver_task());
        }
    }

    /// Cancels a timer. Does nothing if it has already fired.
    pub(crate) fn cancel(&self, id: TimerId) {
        let cancelled = self.state.lock().wheel.cancel(id.0);
        // Dropped outside the lock, because it may hold the last reference to a user value.
        drop(cancelled);
    }

    fn driver_task(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let driver = Arc::downgrade(self);
        let notify = Arc::clone(&self.notify);
        let fire_due = move || driver.upgrade().map(|driver| driver.fire_due());
        async move {
            while let Some(next) = fire_due() {
                match next {
                    // Check the wheel again after either the timeout or a notification.
                    Some(wake_at) => drop(timeout_at(wake_at, notify.notified()).await),
                    None => notify.notified().await,
                }
            }
        }
    }

    fn spawn_driver_thread(self: &Arc<Self>, runtime: &Handle) -> io::Result<()> {
        let driver = Arc::downgrade(self);
        let driver_thread = Arc::clone(&self.thread);
        let runtime = runtime.clone();
        let run = move || {
            // Callbacks may run user code that expects a runtime context.
            let _entered = runtime.enter();

            // Publish the thread before the first check of the wheel, so that every new timer is
            // either seen by that check or unparks the thread.
            driver_thread.get_or_init(thread::current);

            while let Some(next) = driver.upgrade().map(|driver| driver.fire_due()) {
                park_until(next);
            }
        };

        let handle = thread::Builder::new()
            .name("greenroom-timer".to_owned())
            .spawn(run)?;
        self.thread.get_or_init(|| handle.thread().clone());
        Ok(())
    }

    fn wake_driver(&self) {
        match self.thread.get() {
            Some(thread) => thread.unpark(),
            None => self.notify.notify_one(),
        }
    }

    /// Fires all expired timers, and returns the time at which the driver must run again.
    pub(crate) fn fire_due(&self) -> Option<Instant> {
        let mut due = Vec::new();
        loop {
            let next = {
                let now = self.current_tick();
                let mut state = self.state.lock();
                state.wheel.advance(now, &mut due);

                let next = state.wheel.next_tick();
                state.next_wake_tick = next.unwrap_or(u64::MAX);
                next
            };

            if due.is_empty() {
                return next.map(|tick| self.origin + Duration::from_millis(tick));
            }

            for callback in due.drain(..) {
                suppress_panic(|| callback.fire());
            }
        }
    }

    fn current_tick(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    /// Returns the tick of the first whole millisecond at or after `at`.
    fn ceil_tick(&self, at: Instant) -> u64 {
        let offset = at.saturating_duration_since(self.origin);
        let millis = u64::from(offset.subsec_nanos().div_ceil(1_000_000));
        (offset.as_secs().saturating_mul(1_000) + millis).min(u64::MAX >> 1)
    }
}

/// Parks the current thread until `next`, if given, or until it is unparked.
pub(crate) fn park_until(next: Option<Instant>) {
    match next {
        Some(at) => thread::park_timeout(at.saturating_duration_since(Instant::now())),
        None => thread::park(),
    }
}

impl Drop for TimerDriver {
    fn drop(&mut self) {
        self.wake_driver();
    }
}

impl fmt::Debug for TimerDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimerDriver").finish_non_exhaustive()
    }
}

/// One year: effectively never, but small enough that adding it to an instant cannot overflow.
const FAR_FUTURE: Duration = Duration::from_secs(60 * 60 * 24 * 365);

/// Returns the instant `delay` from now, or one year from now if that would overflow.
pub(crate) fn instant_after(delay: Duration) -> Instant {
    saturating_instant_add(Instant::now(), delay)
}

/// Returns `start + delay`, or one year after `start` if that would overflow.
pub(crate) fn saturating_instant_add(start: Instant, delay: Duration) -> Instant {
    start
        .checked_add(delay)
        .unwrap_or_else(|| start + FAR_FUTURE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::mpsc;

    use tokio::runtime::Builder;

    struct RecordingCallback {
        origin: Instant,
        fired_at_ms: AtomicU64,
    }

    impl TimerCallback for RecordingCallback {
        fn fire(self: Arc<Self>) {
            self.fired_at_ms
                .store(self.origin.elapsed().as_millis() as u64, Ordering::SeqCst);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_timer_scheduled_later_fires_on_time() {
        let origin = Instant::now();
        let driver = Arc::new(TimerDriver::new(origin));
        driver.start(&Handle::current());

        let recorder = || {
            Arc::new(RecordingCallback {
                origin,
                fired_at_ms: AtomicU64::new(0),
            })
        };

        let late = recorder();
        let early = recorder();
        let cancelled = recorder();
        driver.schedule(origin + Duration::from_millis(5_000), late.clone());
        tokio::task::yield_now().await;
        driver.schedule(origin + Duration::from_millis(70), early.clone());

        let id = driver.schedule(origin + Duration::from_millis(80), cancelled.clone());
        driver.cancel(id);
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(early.fired_at_ms.load(Ordering::SeqCst), 70);
        assert_eq!(late.fired_at_ms.load(Ordering::SeqCst), 5_000);
        assert_eq!(cancelled.fired_at_ms.load(Ordering::SeqCst), 0);
    }

    /// A callback that sends on a channel when it fires.
    struct ChannelCallback(mpsc::Sender<()>);

    impl TimerCallback for ChannelCallback {
        fn fire(self: Arc<Self>) {
            self.0.send(()).expect("the receiver is still waiting");
        }
    }

    #[test]
    fn timers_fire_while_the_only_worker_is_blocked() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build()
            .expect("the runtime can be built");
        let driver = Arc::new(TimerDriver::new(Instant::now()));
        driver.start(runtime.handle());

        let (tx, rx) = mpsc::channel();
        let task = runtime.spawn(async move {
            for delay_ms in [0, 20, 1] {
                let at = Instant::now() + Duration::from_millis(delay_ms);
                driver.schedule(at, Arc::new(ChannelCallback(tx.clone())));
                // This blocks the only worker.
                let fired = rx.recv_timeout(Duration::from_secs(20));
                assert_eq!(fired, Ok(()), "after {delay_ms} ms");
            }
        });

        runtime.block_on(task).expect("every timer fires");
    }

    #[test]
    fn driver_thread_exits_when_the_driver_is_dropped() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .expect("the runtime can be built");
        let driver = Arc::new(TimerDriver::new(Instant::now()));
        driver.start(runtime.handle());

        let driver_thread = Arc::clone(&driver.thread);
        let (tx, rx) = mpsc::channel();
        driver.schedule(Instant::now(), Arc::new(ChannelCallback(tx)));
        assert_eq!(rx.recv(), Ok(()));

        // Wait until the driver has found the wheel empty and sleeps without a deadline.
        while driver.state.lock().next_wake_tick != u64::MAX {
            thread::yield_now();
        }

        drop(driver);
        let dropped_at = Instant::now();
        while Arc::strong_count(&driver_thread) > 1 {
            assert!(dropped_at.elapsed() < Duration::from_secs(20));
            thread::yield_now();
        }
    }
}
