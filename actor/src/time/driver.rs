//! Alarms: what is rung at a deadline, by one sleeper for the whole system.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Context;
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::deferred_wakeups::{DeferredWakeups, RegisterOutcome};
use super::wheel::{Wheel, WheelKey};
use crate::failure::suppress_panic;
use crate::sync::Mutex;

/// Something that wants to be told when its time has come.
///
/// `ring` runs where the sleeper does, outside the lock: it must be short. A panic in it (of a
/// waker, or of what it drops) is logged and goes no further, since all others wait for the same
/// sleeper.
pub(crate) trait TimerCallback: Send + Sync {
    fn fire(self: Arc<Self>);
}

/// Names one alarm, to cancel it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimerId(WheelKey);

/// All the alarms of one system.
///
/// An own `tokio::time::Sleep` for each ask's time-out costs four times as much as a bare ask; most
/// alarms are cancelled long before they ring, so setting and cancelling is what has to be cheap.
/// Resolution is a millisecond, as tokio's; an alarm never rings early.
pub(crate) struct TimerDriver {
    origin: Instant,
    state: Mutex<State>,
    /// Wakes the sleeper where it is a task.
    notify: Arc<Notify>,
    /// Where it is a thread.
    thread: Arc<OnceLock<Thread>>,
    deferred_wakeups: Arc<DeferredWakeups>,
}

/// How long a task waits that is to be reminded: for a time-out of seconds it makes no difference,
/// and fifty such alarms a second cost nothing.
const DEFERRED_WAKEUP_DELAY: Duration = Duration::from_millis(20);

struct State {
    wheel: Wheel<Arc<dyn TimerCallback>>,
    /// The tick until which the sleeper sleeps; only an earlier alarm has to wake it.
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

    /// Sets an alarm.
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

    /// Wakes the task in a moment, whoever holds up the thread on which it is polled. That costs
    /// less than an alarm, and may be refused.
    #[inline]
    pub(crate) fn defer_wakeup(&self, cx: &mut Context<'_>) -> bool {
        if self.thread.get().is_none() {
            // One thread for everything: as soon as the others have had their turn.
            return pin!(tokio::task::yield_now()).poll(cx).is_pending();
        }
        match self.deferred_wakeups.register(cx.waker()) {
            RegisterOutcome::Registered => true,
            RegisterOutcome::NeedsTimer => {
                self.schedule(
                    instant_after(DEFERRED_WAKEUP_DELAY),
                    Arc::clone(&self.deferred_wakeups) as _,
                );
                true
            }
            RegisterOutcome::SlotOccupied => false,
        }
    }

    /// Begins to ring. It ends with the last who could set an alarm, and not before: an ask may
    /// outlast the actors of its system, and no wait is for ever.
    ///
    /// Where a runtime has several workers the alarms have a thread of their own: a handler that
    /// never yields can keep those workers from looking at any timer, for it is a worker that does
    /// so, and not always another one. Where it has one thread, that thread's clock may be paused,
    /// and a handler that never yields stops everything anyway.
    pub(crate) fn start(self: &Arc<Self>, runtime: &Handle) {
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            runtime.spawn(self.driver_task());
        } else if let Err(error) = self.spawn_driver_thread(runtime) {
            tracing::warn!(%error, "no thread for alarms; they are a task like others");
            runtime.spawn(self.driver_task());
        }
    }

    /// Cancels an alarm that has not rung yet.
    pub(crate) fn cancel(&self, id: TimerId) {
        let cancelled = self.state.lock().wheel.cancel(id.0);
        // Dropped after the lock: it may hold the last reference to something of the user's.
        drop(cancelled);
    }

    fn driver_task(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let (driver, notify) = (Arc::downgrade(self), Arc::clone(&self.notify));
        let fire_due = move || driver.upgrade().map(|driver| driver.fire_due());
        async move {
            while let Some(next) = fire_due() {
                match next {
                    // Whichever comes first, the wheel is looked at again.
                    Some(wake_at) => drop(timeout_at(wake_at, notify.notified()).await),
                    None => notify.notified().await,
                }
            }
        }
    }

    fn spawn_driver_thread(self: &Arc<Self>, runtime: &Handle) -> io::Result<()> {
        let (driver, driver_thread) = (Arc::downgrade(self), Arc::clone(&self.thread));
        let runtime = runtime.clone();
        let run = move || {
            // What is rung may be the user's code, which expects its runtime.
            let _entered = runtime.enter();
            // Before it first looks, so that nobody sets an alarm it neither sees nor is woken for.
            driver_thread.get_or_init(thread::current);
            while let Some(next) = driver.upgrade().map(|driver| driver.fire_due()) {
                park_until(next);
            }
        };
        let thread = thread::Builder::new().name("greenroom-timer".to_owned());
        let thread = thread.spawn(run)?.thread().clone();
        self.thread.get_or_init(|| thread);
        Ok(())
    }

    fn wake_driver(&self) {
        match self.thread.get() {
            Some(thread) => thread.unpark(),
            None => self.notify.notify_one(),
        }
    }

    /// Rings what is due, and says when something is next.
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
            due.drain(..)
                .for_each(|callback| suppress_panic(|| callback.fire()));
        }
    }

    fn current_tick(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    /// The first whole millisecond at or after `at`.
    fn ceil_tick(&self, at: Instant) -> u64 {
        let offset = at.saturating_duration_since(self.origin);
        let millis = u64::from(offset.subsec_nanos().div_ceil(1_000_000));
        (offset.as_secs().saturating_mul(1_000) + millis).min(u64::MAX >> 1)
    }
}

/// Parks this thread until the next alarm, if there is one, or until it is woken.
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

/// As good as never, and far from where adding to an instant overflows.
const FAR_FUTURE: Duration = Duration::from_secs(60 * 60 * 24 * 365);

/// This long from now; a time that no instant can express is a year.
pub(crate) fn instant_after(delay: Duration) -> Instant {
    saturating_instant_add(Instant::now(), delay)
}

/// This long from `start`, and a year where no instant can express that.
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
        let (late, early, cancelled) = (recorder(), recorder(), recorder());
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

    /// Passes on that it was rung.
    struct ChannelCallback(mpsc::Sender<()>);

    impl TimerCallback for ChannelCallback {
        fn fire(self: Arc<Self>) {
            self.0.send(()).expect("somebody waits for it");
        }
    }

    #[test]
    fn timers_fire_while_the_only_worker_is_blocked() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build();
        let runtime = runtime.expect("a thread can be had");
        let driver = Arc::new(TimerDriver::new(Instant::now()));
        driver.start(runtime.handle());
        let (tx, rx) = mpsc::channel();
        let task = runtime.spawn(async move {
            for delay_ms in [0, 20, 1] {
                let at = Instant::now() + Duration::from_millis(delay_ms);
                driver.schedule(at, Arc::new(ChannelCallback(tx.clone())));
                // It keeps the only worker.
                let fired = rx.recv_timeout(Duration::from_secs(20));
                assert_eq!(fired, Ok(()), "after {delay_ms} ms");
            }
        });
        runtime.block_on(task).expect("each alarm rings");
    }

    #[test]
    fn driver_thread_exits_when_the_driver_is_dropped() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build();
        let runtime = runtime.expect("a thread can be had");
        let driver = Arc::new(TimerDriver::new(Instant::now()));
        driver.start(runtime.handle());
        let driver_thread = Arc::clone(&driver.thread);
        let (tx, rx) = mpsc::channel();
        driver.schedule(Instant::now(), Arc::new(ChannelCallback(tx)));
        assert_eq!(rx.recv(), Ok(()));
        // It has looked a last time, and sleeps until it is woken.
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
