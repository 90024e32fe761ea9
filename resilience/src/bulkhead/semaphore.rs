//! [`Bulkhead`]: a thread-safe wrapper around the state machine that stores the waiters' wakers.
//!
//! Wakers are cloned before the lock is taken, and woken or dropped after it is released, so that
//! no executor code runs under the lock.

use std::fmt;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;

use super::acquire::{Acquire, BulkheadPermit};
use super::config::{BulkheadConfig, validate_max_concurrent};
use super::state_machine::{AcquireOutcome, BulkheadCore, RawPermit};
use super::wait_queue::{Slot, Ticket, WaiterStatus};
use super::waiter::Waiter;
use crate::clock::Clock;
use crate::config_error::ConfigError;
use crate::lock_backoff::lock_with_backoff;

/// The error returned when a bulkhead rejects a call. The call never started, so its outcome is
/// [`Refused`](crate::Outcome::Refused) and it is safe to retry later or elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
#[doc(alias = "BulkheadFullException")]
#[doc(alias = "BulkheadRejectedException")]
pub enum AcquireError {
    /// All permits are in use and the caller could not be queued. Drop the call or retry later.
    /// Raising the limit helps only if the dependency can handle more concurrency.
    #[error("bulkhead is full: concurrency limit of {max_concurrent} reached, {queued} queued")]
    Full {
        /// The bulkhead's concurrency limit when it rejected the call.
        max_concurrent: usize,
        /// The number of queued callers when the bulkhead rejected the call.
        queued: usize,
    },
    /// No permit became available within `max_wait`.
    #[error("timed out after {waited:?} waiting for a bulkhead permit")]
    TimedOut {
        /// The time that the caller waited for a permit: the `max_wait` in effect when it was
        /// queued.
        waited: Duration,
    },
    /// The caller was removed from the full queue to admit a caller with a higher priority.
    #[error("displaced from the full bulkhead queue by a higher-priority call")]
    Displaced,
}

/// A snapshot of a bulkhead's permit usage and queue length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Occupancy {
    /// The concurrency limit, which is the total number of permits.
    pub max_concurrent: usize,
    /// The number of permits held by running calls. It can temporarily exceed `max_concurrent`
    /// after the limit is lowered, or while a permit passes from a canceled [blocking
    /// call](crate::Pipeline::call_blocking) to its thread.
    pub in_use: usize,
    /// The number of permits reserved for waiters that have not yet been polled to take them.
    pub granted: usize,
    /// The number of callers waiting for a permit.
    pub queued: usize,
}

/// A concurrency limiter: a semaphore with a bounded priority queue. Clones share the same permits.
///
/// Create one from a [`BulkheadConfig`]. See `docs/resilience/limits.md` in the repository for
/// details.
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
    /// The wakers, indexed by slot. A waiter has one after its first poll.
    wakers: Vec<Option<Waker>>,
}

/// The successful result of [`Bulkhead::acquire_or_enqueue`]: a permit or a place in the queue.
#[derive(Debug)]
pub(crate) enum Admission {
    /// A permit was acquired. It must be returned with [`Bulkhead::release`].
    Acquired(RawPermit),
    /// The caller was queued.
    Queued(Waiter),
}

impl Bulkhead {
    /// Creates a bulkhead with all permits available.
    ///
    /// # Errors
    ///
    /// Returns an error if [`BulkheadConfig::validate`] rejects `config`.
    pub fn new(config: &BulkheadConfig) -> Result<Self, ConfigError> {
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

    /// Acquires a permit if one is free, without waiting.
    ///
    /// This never bypasses the queue, because no permit is free while callers are queued. It takes
    /// the lock briefly and does not allocate or read the clock.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Full`] if no permit is free.
    pub fn try_acquire(&self) -> Result<BulkheadPermit, AcquireError> {
        match self.try_acquire_raw() {
            Some(permit) => Ok(BulkheadPermit::new(self.clone(), permit)),
            None => Err(full_error(&self.lock().core)),
        }
    }

    /// Acquires a permit, waiting in the queue for up to `max_wait` if necessary.
    ///
    /// `priority` ranges from 0 to [`HIGHEST_PRIORITY`](super::HIGHEST_PRIORITY), which is served
    /// first. Larger values are clamped. The caller joins the queue when the future is first
    /// polled. If a permit is free, the first poll takes the lock briefly and returns it, without
    /// allocating, creating a timer or reading the clock.
    ///
    /// # Errors
    ///
    /// Returns an [`AcquireError`] if the caller cannot be queued, the wait times out or a
    /// higher-priority caller displaces this one. A caller cannot be queued if there is no queue,
    /// or if the queue is full and has no lower-priority caller to displace.
    ///
    /// # Panics
    ///
    /// The future panics if it has to wait outside a tokio runtime with timers enabled, or if it is
    /// polled after completion.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future removes the caller from the queue and never leaks a permit. A permit
    /// that was already granted to it passes to the next waiter.
    pub fn acquire(&self, priority: u8) -> Acquire {
        Acquire::new(self.clone(), priority)
    }

    /// Sets the concurrency limit to `max_concurrent`.
    ///
    /// Added permits go to queued callers. If the limit is lowered, running calls continue, and no
    /// permit is granted until their number drops below the new limit.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if `max_concurrent` is zero. Nothing is changed.
    pub fn resize(&self, max_concurrent: usize) -> Result<(), ConfigError> {
        validate_max_concurrent(max_concurrent)?;
        self.update_and_wake_all(|core| core.resize(max_concurrent));
        Ok(())
    }

    /// Replaces the configuration, keeping all running calls and queued callers.
    ///
    /// The concurrency limit changes as with [`resize`](Self::resize). The new queue order applies
    /// from the next grant, including to callers that are already queued. Those callers keep their
    /// original deadlines, even if the queue is shortened or removed.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if [`BulkheadConfig::validate`] rejects `config`.
    pub fn reconfigure(&self, config: &BulkheadConfig) -> Result<(), ConfigError> {
        config.validate()?;
        self.update_and_wake_all(|core| core.reconfigure(config));
        Ok(())
    }

    /// Returns a snapshot of the permit usage and queue length.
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

    /// Acquires a permit if one is free. It must be returned with `release`.
    pub(crate) fn try_acquire_raw(&self) -> Option<RawPermit> {
        self.lock().core.try_acquire()
    }

    /// Acquires a permit even if none is free, for work that is already running. It must be
    /// returned with `release`.
    pub(crate) fn force_acquire(&self) -> RawPermit {
        self.lock().core.force_acquire()
    }

    /// Acquires a permit, or queues the caller if none is free. If the queue is full, the caller
    /// displaces a waiter with a lower priority, or is rejected if there is none.
    ///
    /// A queued caller must poll its `Waiter` immediately to register a waker.
    pub(crate) fn acquire_or_enqueue(&self, priority: u8) -> Result<Admission, AcquireError> {
        let mut state = self.lock();
        if let Some(permit) = state.core.try_acquire() {
            return Ok(Admission::Acquired(permit));
        }

        // Check for a full queue before reading the clock, so that a rejection costs only the lock.
        if !state.core.can_enqueue(priority) {
            return Err(full_error(&state.core));
        }

        let now = self.now();
        match state.core.acquire_or_enqueue(priority, now) {
            AcquireOutcome::Acquired(permit) => Ok(Admission::Acquired(permit)),
            AcquireOutcome::Queued {
                ticket,
                deadline,
                displaced,
            } => {
                let waker = displaced.and_then(|slot| state.take_waker(slot));
                drop(state);
                if let Some(waker) = waker {
                    waker.wake();
                }

                let max_wait = deadline.saturating_sub(now);
                let waiter = Waiter::new(self.clone(), ticket, max_wait);
                Ok(Admission::Queued(waiter))
            }
            AcquireOutcome::Rejected => Err(full_error(&state.core)),
        }
    }

    /// Releases `permit` and wakes the waiter that is granted it, if any.
    #[inline(never)]
    pub(crate) fn release(&self, permit: RawPermit) {
        self.update_and_wake_one(|core| core.release(permit));
    }

    /// Removes a waiter and its waker. If it had been granted a permit, wakes the next waiter.
    pub(super) fn cancel_wait(&self, ticket: Ticket) {
        let mut state = self.lock();
        let slot = ticket.slot();
        let (status, next) = state.core.cancel_wait(ticket);

        // A displaced waiter's slot may have been reused, so its waker may belong to another
        // waiter.
        let own_waker = match status {
            WaiterStatus::Queued(_) | WaiterStatus::Granted => state.take_waker(slot),
            WaiterStatus::Displaced => None,
        };
        let next_waker = next.and_then(|slot| state.take_waker(slot));
        drop(state);

        drop(own_waker);
        if let Some(waker) = next_waker {
            waker.wake();
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.shared.clock.now()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock_with_backoff(&self.shared.state)
    }

    /// Runs `update` under the lock, then wakes the waiter that it granted a permit to, if any.
    fn update_and_wake_one(&self, update: impl FnOnce(&mut BulkheadCore) -> Option<Slot>) {
        let mut state = self.lock();
        let granted = update(&mut state.core);
        let waker = granted.and_then(|slot| state.take_waker(slot));
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Runs `update` under the lock, then wakes all waiters that it granted a permit to.
    fn update_and_wake_all(&self, update: impl FnOnce(&mut BulkheadCore) -> Vec<Slot>) {
        let mut state = self.lock();
        let granted = update(&mut state.core);
        let wakers: Vec<Waker> = granted
            .into_iter()
            .filter_map(|slot| state.take_waker(slot))
            .collect();
        drop(state);

        for waker in wakers {
            waker.wake();
        }
    }
}

impl State {
    /// Stores the waker for `slot`. Returns the previous waker, which must be dropped after
    /// unlocking.
    pub(super) fn set_waker(&mut self, slot: Slot, waker: Waker) -> Option<Waker> {
        let Slot(index) = slot;
        if index >= self.wakers.len() {
            self.wakers.resize(index + 1, None);
        }
        self.wakers[index].replace(waker)
    }

    /// Removes and returns the waker for `slot`. Returns `None` if the waiter has not been polled
    /// or its waker has already been taken.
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
