//! Per-actor statistics. Busy time and queueing delay are sampled, because reading the clock costs
//! more than handling a message.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::mailbox::DequeuedCount;

/// The lifecycle state of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum ActorState {
    /// The actor's `started` hook has not succeeded yet.
    Starting = 0,
    /// The actor is handling messages or waiting for them.
    Running = 1,
    /// The actor has failed, and is waiting for its supervisor's decision, for its backoff delay or
    /// for its children to stop.
    Restarting = 2,
    /// The actor has no instance. The next message creates one.
    Passivated = 3,
    /// The actor no longer accepts messages and is terminating.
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

/// One in this many time slices is timed. The first is skipped, because many actors have no other.
const SAMPLE_EVERY_N_SLICES: u32 = 64;

/// The statistics of one actor. Only the actor's task writes them, except that a thread that
/// abandons a stuck actor resets `dequeued` to count those messages as dead letters.
#[derive(Debug, Default)]
pub(crate) struct ActorStats {
    pub(crate) handled: AtomicU64,
    pub(crate) failed: AtomicU32,
    pub(crate) restarts: AtomicU32,
    time_slices: AtomicU32,
    sampled_slices: AtomicU32,
    busy_nanos: AtomicU64,
    /// The last sampled queueing delay, or 0 if there is no sample yet.
    wait_nanos: AtomicU64,
    state: AtomicU8,
    /// Whether the actor is in a time slice or has a suspended handler.
    active: AtomicBool,
    pub(crate) dequeued: DequeuedCount,
    /// Whether the actor has ever stashed a message.
    has_stashed: AtomicBool,
}

impl ActorStats {
    /// Counts a handled message. There is only one writer, so no atomic increment is needed.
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

    /// Records that a message was stashed.
    pub(crate) fn record_stashed(&self) {
        self.dequeued.add(1);
        self.has_stashed.store(true, Ordering::Relaxed);
    }

    /// Returns whether the actor has ever stashed a message, and so may handle them out of order.
    pub(crate) fn has_stashed(&self) -> bool {
        self.has_stashed.load(Ordering::Relaxed)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed)
    }

    /// Returns the total time spent in time slices, extrapolated from those that were sampled.
    pub(crate) fn busy_time(&self) -> Duration {
        let sampled = u128::from(self.sampled_slices.load(Ordering::Relaxed).max(1));
        let slices = u128::from(self.time_slices.load(Ordering::Relaxed));
        let nanos = u128::from(self.busy_nanos.load(Ordering::Relaxed)) * slices / sampled;
        Duration::from_nanos(nanos.min(u128::from(u64::MAX)) as u64)
    }

    /// Returns the most recently sampled time that a message spent in the mailbox.
    pub(crate) fn queue_wait(&self) -> Option<Duration> {
        let nanos = self.wait_nanos.load(Ordering::Relaxed);
        (nanos > 0).then(|| Duration::from_nanos(nanos))
    }
}

/// The sampling state of an actor's task. Boxed, because usually no sample is in progress.
#[derive(Debug, Default)]
pub(crate) struct Sampler(Option<Box<Sample>>);

#[derive(Debug, Default)]
struct Sample {
    started_at: Option<Instant>,
    probe: Option<DelayProbe>,
}

/// A measurement of the queueing delay that is in progress.
#[derive(Debug, Clone, Copy)]
struct DelayProbe {
    /// The `handled` count at which all messages that were queued at its start have been handled.
    until_handled: u64,
    started_at: Instant,
}

impl Sampler {
    /// Records the start of a time slice. `queued` returns the number of queued messages.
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
        sample.probe.get_or_insert_with(|| DelayProbe {
            until_handled: handled + queued as u64,
            started_at: now,
        });
    }

    /// Records the end of a time slice.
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

        if let Some(probe) = self.probe
            && stats.handled.load(Ordering::Relaxed) >= probe.until_handled
        {
            // Zero would mean that there is no sample.
            let waited = nanos(probe.started_at).max(1);
            stats.wait_nanos.store(waited, Ordering::Relaxed);
            self.probe = None;
        }

        self.probe.is_none()
    }
}
