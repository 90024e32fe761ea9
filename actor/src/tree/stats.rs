//! How busy an actor is and how long its messages wait, from samples: reading the clock costs more
//! than a message.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::mailbox::DequeuedCount;

/// What an actor is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum ActorState {
    /// Its `started` has not succeeded yet.
    Starting = 0,
    /// It handles messages, or waits for some.
    Running = 1,
    /// It has failed, and waits for its supervisor, its backoff, or its children's end.
    Restarting = 2,
    /// It has no instance, and gets one with the next message.
    Passivated = 3,
    /// It takes no more messages and is on its way to its end.
    Stopping = 4,
}

impl ActorState {
    fn from_u8(value: u8) -> Self {
        match value {
            0 => Self::Starting,
            1 => Self::Running,
            2 => Self::Restarting,
            3 => Self::Passivated,
            _ => Self::Stopping,
        }
    }
}

/// One visit in this many is timed; never the first one, since many actors have no other.
const SAMPLE_EVERY_N_SLICES: u32 = 64;

/// What an actor's task writes and others read; only that task writes, but for claims.
#[derive(Debug, Default)]
pub(crate) struct ActorStats {
    pub(crate) handled: AtomicU64,
    pub(crate) failed: AtomicU32,
    pub(crate) restarts: AtomicU32,
    time_slices: AtomicU32,
    sampled_slices: AtomicU32,
    busy_nanos: AtomicU64,
    /// 0 while nothing was sampled.
    wait_nanos: AtomicU64,
    state: AtomicU8,
    /// In the middle of a visit, or of a handler that waits for something.
    active: AtomicBool,
    pub(crate) dequeued: DequeuedCount,
    /// Whether it has ever put a message aside.
    has_stashed: AtomicBool,
}

impl ActorStats {
    /// Counts a message; no other task writes, so it need not be one atomic step.
    #[inline]
    pub(crate) fn record_handled(&self) {
        let handled = self.handled.load(Ordering::Relaxed);
        self.handled.store(handled + 1, Ordering::Relaxed);
    }

    pub(crate) fn set_state(&self, state: ActorState) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    pub(crate) fn state(&self) -> ActorState {
        ActorState::from_u8(self.state.load(Ordering::Relaxed))
    }

    /// A message is put aside, for after others.
    pub(crate) fn record_stashed(&self) {
        self.dequeued.add(1);
        self.has_stashed.store(true, Ordering::Relaxed);
    }

    /// Whether it may handle messages in another order than they came.
    pub(crate) fn has_stashed(&self) -> bool {
        self.has_stashed.load(Ordering::Relaxed)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed)
    }

    /// The time spent in visits, extrapolated from those that were timed.
    pub(crate) fn busy_time(&self) -> Duration {
        let sampled = u128::from(self.sampled_slices.load(Ordering::Relaxed).max(1));
        let slices = u128::from(self.time_slices.load(Ordering::Relaxed));
        let nanos = u128::from(self.busy_nanos.load(Ordering::Relaxed)) * slices / sampled;
        Duration::from_nanos(nanos.min(u128::from(u64::MAX)) as u64)
    }

    /// How long a message waited in the mailbox, the last time that was sampled.
    pub(crate) fn queue_wait(&self) -> Option<Duration> {
        let nanos = self.wait_nanos.load(Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }
}

/// The task's side of the samples; boxed, since most of the time there is none.
#[derive(Debug, Default)]
pub(crate) struct Sampler(Option<Box<Sample>>);

#[derive(Debug, Default)]
struct Sample {
    started_at: Option<Instant>,
    /// When what was queued at that time will have been handled, and the time.
    probe: Option<(u64, Instant)>,
}

impl Sampler {
    /// A visit begins, with this many messages queued.
    #[inline]
    pub(crate) fn start_slice(&mut self, stats: &ActorStats, queued: impl FnOnce() -> usize) {
        stats.active.store(true, Ordering::Relaxed);
        let slices = stats.time_slices.load(Ordering::Relaxed);
        stats
            .time_slices
            .store(slices.wrapping_add(1), Ordering::Relaxed);
        if slices % SAMPLE_EVERY_N_SLICES == 1 {
            self.start_sample(stats, queued());
        }
    }

    #[cold]
    fn start_sample(&mut self, stats: &ActorStats, queued: usize) {
        let now = Instant::now();
        let sample = self.0.get_or_insert_default();
        sample.started_at = Some(now);
        let handled = stats.handled.load(Ordering::Relaxed);
        sample
            .probe
            .get_or_insert_with(|| (handled + queued as u64, now));
    }

    /// A visit ends.
    #[inline]
    pub(crate) fn end_slice(&mut self, stats: &ActorStats) {
        stats.active.store(false, Ordering::Relaxed);
        if let Some(sample) = &mut self.0
            && sample.try_complete(stats)
        {
            self.0 = None;
        }
    }
}

impl Sample {
    #[cold]
    fn try_complete(&mut self, stats: &ActorStats) -> bool {
        let now = Instant::now();
        let nanos = |since: Instant| now.duration_since(since).as_nanos() as u64;
        if let Some(started_at) = self.started_at.take() {
            stats
                .busy_nanos
                .fetch_add(nanos(started_at), Ordering::Relaxed);
            stats.sampled_slices.fetch_add(1, Ordering::Relaxed);
        }
        if let Some((handled, since)) = self.probe
            && stats.handled.load(Ordering::Relaxed) >= handled
        {
            let waited = nanos(since).max(1);
            stats.wait_nanos.store(waited, Ordering::Relaxed);
            self.probe = None;
        }
        self.probe.is_none()
    }
}
