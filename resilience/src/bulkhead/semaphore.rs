//! [`Gate`]: the machine behind a lock, with the wakers of those that wait.
//!
//! Wakers are cloned before the lock and woken and dropped after it, so that nothing of the
//! executor's runs under it.

use std::fmt;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;

use super::acquire::{Acquire, BulkheadPermit};
use super::config::{BulkheadConfig, BulkheadConfigError, validate_max_concurrent};
use super::state::{AcquireOutcome, BulkheadCore, RawPermit};
use super::wait_queue::{Slot, Ticket, WaiterStatus};
use super::waiter::Waiter;
use crate::clock::Clock;
use crate::lock::lock_with_backoff;

/// Why a caller got no place. Its call was not begun, so it is safe to repeat elsewhere or later:
/// the outcome is [`Refused`](crate::Outcome::Refused).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
#[doc(alias = "BulkheadFullException")]
#[doc(alias = "BulkheadRejectedException")]
pub enum AcquireError {
    /// All places are taken and the queue has no room. Shed the call, or try later; more places
    /// help only if what is called can serve more at once.
    #[error("bulkhead is full: {max_concurrent} places are taken and {queued} callers wait")]
    Full {
        /// How many places there are.
        max_concurrent: usize,
        /// How many wait for one.
        queued: usize,
    },
    /// No place was free for as long as a caller may wait.
    #[error("bulkhead had no free place within {waited:?}")]
    TimedOut {
        /// The time that was waited, as set when the caller came.
        waited: Duration,
    },
    /// The caller waited in a queue that was full when one of a higher priority came and took its
    /// place in it.
    #[error("bulkhead gave the place in its queue to a caller of higher priority")]
    Displaced,
}

/// How full a bulkhead is at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Occupancy {
    /// The number of places.
    pub max_concurrent: usize,
    /// Places taken by calls that run. More than `places` for a while after there were made fewer.
    pub in_use: usize,
    /// Places given to waiters whose tasks have not run since.
    pub granted: usize,
    /// Callers that wait.
    pub queued: usize,
}

/// A bulkhead at work: what callers go through. Clones share the places.
///
/// Made of a [`Bulkhead`]. See the [module](super) for what it does.
#[derive(Clone)]
#[doc(alias = "SemaphoreBulkhead")]
#[doc(alias = "ConcurrencyLimiter")]
pub struct Bulkhead {
    shared: Arc<Shared>,
}

struct Shared {
    clock: Clock,
    state: Mutex<State>,
}

pub(super) struct State {
    pub(super) core: BulkheadCore,
    /// By slot. Whoever waits has one here, once it has been polled.
    wakers: Vec<Option<Waker>>,
}

/// What a driver of the gate gets at the entrance.
#[derive(Debug)]
pub(crate) enum Admission {
    /// A place, to be given back with [`Gate::leave`].
    Acquired(RawPermit),
    /// A place in the queue.
    Queued(Waiter),
}

impl Bulkhead {
    /// A gate with all places free.
    ///
    /// # Errors
    ///
    /// Those of [`Bulkhead::check`].
    pub fn new(config: &BulkheadConfig) -> Result<Self, BulkheadConfigError> {
        config.validate()?;
        let state = State {
            core: BulkheadCore::new(config),
            wakers: Vec::new(),
        };
        let shared = Shared {
            clock: Clock::new(),
            state: Mutex::new(state),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Takes a place if one is free, and never waits.
    ///
    /// Whoever waits comes first: while there is a queue, no place is free. One short lock; nothing
    /// is allocated and no clock is read.
    ///
    /// # Errors
    ///
    /// [`Rejected::Full`].
    pub fn try_acquire(&self) -> Result<BulkheadPermit, AcquireError> {
        match self.try_acquire_raw() {
            Some(permit) => Ok(BulkheadPermit::new(self.clone(), permit)),
            None => Err(full_error(&self.lock().core)),
        }
    }

    /// Waits for a place, as long as the settings allow.
    ///
    /// `priority` is from 0 to [`HIGHEST_PRIORITY`](super::HIGHEST_PRIORITY), which is served
    /// first; a higher number counts as that. A caller comes when the future is first polled, and
    /// has its place in the queue from then on. Where a place is free, the first poll takes it: one
    /// short lock, and no allocation, timer or reading of a clock.
    ///
    /// # Errors
    ///
    /// Any of [`Rejected`].
    ///
    /// # Panics
    ///
    /// If it has to wait outside of a tokio runtime with its timers enabled, or is polled after its
    /// end.
    ///
    /// # Cancel safety
    ///
    /// Dropped at any point, the future leaves neither a place nor a place in the queue behind: a
    /// place that it had been given meanwhile passes on to the next.
    pub fn acquire(&self, priority: u8) -> Acquire {
        Acquire::new(self.clone(), priority)
    }

    /// Sets the number of places. New ones go to those that wait. Where there are fewer, calls that
    /// run go on, and their places are not given again until few enough are left.
    ///
    /// # Errors
    ///
    /// [`BulkheadConfigError::NoPlaces`]; nothing is changed then.
    pub fn resize(&self, max_concurrent: usize) -> Result<(), BulkheadConfigError> {
        validate_max_concurrent(max_concurrent)?;
        self.update_and_wake_all(|core| core.resize(max_concurrent));
        Ok(())
    }

    /// Takes on other settings, and keeps everybody that is in or waits.
    ///
    /// Places are as after [`resize`](Self::resize). The order holds from the next grant on, for
    /// those too that wait already. They wait as long as they were told when they came, even if
    /// there is a shorter queue now, or none.
    ///
    /// # Errors
    ///
    /// Those of [`Bulkhead::check`]; nothing is changed then.
    pub fn reconfigure(&self, config: &BulkheadConfig) -> Result<(), BulkheadConfigError> {
        config.validate()?;
        self.update_and_wake_all(|core| core.reconfigure(config));
        Ok(())
    }

    /// How full it is now.
    #[must_use]
    pub fn occupancy(&self) -> Occupancy {
        let state = self.lock();
        Occupancy {
            max_concurrent: state.core.limit(),
            in_use: state.core.in_use(),
            granted: state.core.granted(),
            queued: state.core.queued(),
        }
    }

    /// Takes a place if one is free.
    pub(crate) fn try_acquire_raw(&self) -> Option<RawPermit> {
        self.lock().core.try_acquire()
    }

    /// Takes a place, or a place in the queue.
    ///
    /// A caller that queues must poll at once: only then is it woken.
    pub(crate) fn acquire_or_enqueue(&self, priority: u8) -> Result<Admission, AcquireError> {
        let mut state = self.lock();
        if let Some(permit) = state.core.try_acquire() {
            return Ok(Admission::Acquired(permit));
        }
        // The clock is read only where its answer counts, so that a rejection costs no more than
        // the lock.
        if !state.core.can_enqueue(priority) {
            return Err(full_error(&state.core));
        }
        let now = self.now();
        match state.core.acquire_or_enqueue(priority, now) {
            AcquireOutcome::Acquired(permit) => Ok(Admission::Acquired(permit)),
            AcquireOutcome::Queued {
                ticket,
                deadline: until,
                displaced,
            } => {
                let waker = displaced.and_then(|slot| state.take_waker(slot));
                drop(state);
                if let Some(waker) = waker {
                    waker.wake();
                }
                let max_wait = until.saturating_sub(now);
                Ok(Admission::Queued(Waiter::new(
                    self.clone(),
                    ticket,
                    max_wait,
                )))
            }
            AcquireOutcome::Rejected => Err(full_error(&state.core)),
        }
    }

    /// Gives a place back, and wakes who has it next.
    #[inline(never)]
    pub(crate) fn release(&self, permit: RawPermit) {
        self.update_and_wake_one(|core| core.release(permit));
    }

    /// Forgets a waiter, its waker among it, and wakes who has a place instead.
    pub(super) fn cancel_wait(&self, ticket: Ticket) {
        let mut state = self.lock();
        let slot = ticket.slot();
        let (status, next) = state.core.cancel_wait(ticket);
        // Whoever was displaced may have left its slot to another, whose waker this would be.
        let own_waker = match status {
            WaiterStatus::Queued(_) | WaiterStatus::Granted => state.take_waker(slot),
            WaiterStatus::Displaced => None,
        };
        let next = next.and_then(|slot| state.take_waker(slot));
        drop(state);
        drop(own_waker);
        if let Some(waker) = next {
            waker.wake();
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.shared.clock.now()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock_with_backoff(&self.shared.state)
    }

    /// Takes a step that may grant a place to one waiter, and wakes it after the lock.
    fn update_and_wake_one(&self, update: impl FnOnce(&mut BulkheadCore) -> Option<Slot>) {
        let mut state = self.lock();
        let granted = update(&mut state.core);
        let waker = granted.and_then(|slot| state.take_waker(slot));
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Takes a step that may grant places to many waiters, and wakes them after the lock.
    fn update_and_wake_all(&self, update: impl FnOnce(&mut BulkheadCore) -> Vec<Slot>) {
        let mut state = self.lock();
        let granted = update(&mut state.core);
        let wakers: Vec<Waker> = granted
            .into_iter()
            .filter_map(|slot| state.take_waker(slot))
            .collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl State {
    /// Keeps the waker of a waiter. Returns the one before, to be dropped after the lock.
    pub(super) fn set_waker(&mut self, slot: Slot, waker: Waker) -> Option<Waker> {
        let Slot(index) = slot;
        if index >= self.wakers.len() {
            self.wakers.resize(index + 1, None);
        }
        self.wakers[index].replace(waker)
    }

    /// Forgets the waker of a waiter. `None` if it has not been polled since it came.
    pub(super) fn take_waker(&mut self, slot: Slot) -> Option<Waker> {
        self.wakers.get_mut(slot.0).and_then(Option::take)
    }
}

const fn full_error(core: &BulkheadCore) -> AcquireError {
    AcquireError::Full {
        max_concurrent: core.limit(),
        queued: core.queued(),
    }
}

impl fmt::Debug for Bulkhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bulkhead").field(&self.occupancy()).finish()
    }
}
