//! [`TimerStage`]: saves the timer of a call that ends long before its timeout.
//!
//! # Design
//!
//! Setting and canceling a tokio timer takes two locks that all workers share, and often a system
//! call to wake the driver. So a call that has to wait first joins a batch of its thread. One timer
//! wakes those that are still in the batch after 100 ms, and only they set timers of their own.

use std::cell::RefCell;
use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use slab::Slab;
use tokio::runtime::{self, Handle};
use tokio::time::{Instant, sleep_until};

/// How long a batch takes calls. Most calls are shorter, and most timeouts longer.
const BATCH_DURATION: Duration = Duration::from_millis(100);

thread_local! {
    static LATEST_BATCH: RefCell<Option<Arc<Batch>>> = const { RefCell::new(None) };
}

/// How far a call has got toward setting its timer.
pub(super) enum TimerStage {
    NotNeeded,
    InBatch {
        _place: Place,
    },
    /// Each further wait has a timer.
    Due,
}

impl TimerStage {
    /// Returns whether `waker` will be woken before `fires_at` without a timer, by a batch or by an
    /// attempt that `wakes_within` some time. This works only at a call's first wait.
    pub(super) fn defer(
        &mut self,
        fires_at: Instant,
        wakes_within: Option<Duration>,
        waker: &Waker,
    ) -> bool {
        if !matches!(mem::replace(self, Self::Due), Self::NotNeeded) {
            return false;
        }

        if wakes_within.is_some_and(|delay| Instant::now() + delay < fires_at) {
            return true;
        }

        *self = Place::take(fires_at, waker).map_or(Self::Due, |_place| Self::InBatch { _place });
        matches!(self, Self::InBatch { .. })
    }
}

struct Batch {
    /// A thread can enter several runtimes, and only the current one is sure to run its timers.
    runtime: runtime::Id,
    ends_at: Instant,
    /// `None` once it has ended.
    wakers: Mutex<Option<Slab<Waker>>>,
}

impl Batch {
    fn start(runtime: &Handle, ends_at: Instant) -> Arc<Self> {
        /// Ends the batch even if its runtime shuts down.
        struct EndOnDrop(Arc<Batch>);

        impl Drop for EndOnDrop {
            fn drop(&mut self) {
                let wakers = self.0.wakers.lock().take();
                wakers
                    .into_iter()
                    .flatten()
                    .for_each(|(_, waker)| waker.wake());
            }
        }

        let batch = Arc::new(Self {
            runtime: runtime.id(),
            ends_at,
            wakers: Mutex::new(Some(Slab::new())),
        });

        let (timer, end) = (sleep_until(ends_at), EndOnDrop(Arc::clone(&batch)));
        runtime.spawn(async move {
            timer.await;
            drop(end);
        });
        batch
    }

    fn join(self: Arc<Self>, waker: &Waker) -> Option<Place> {
        // Wakers can run any code, so none is cloned or dropped under the lock.
        let mut waker = Some(waker.clone());
        let key = self.wakers.lock().as_mut()?.insert(waker.take()?);
        Some(Place { batch: self, key })
    }
}

/// A call's place in a batch, which it gives up when this is dropped.
pub(super) struct Place {
    batch: Arc<Batch>,
    key: usize,
}

impl Place {
    fn take(fires_at: Instant, waker: &Waker) -> Option<Self> {
        let runtime = Handle::try_current().ok()?;
        let latest = LATEST_BATCH.try_with(|batch| batch.borrow().clone()).ok()?;

        let is_suitable =
            |batch: &Arc<Batch>| batch.runtime == runtime.id() && batch.ends_at < fires_at;
        if let Some(place) = latest
            .filter(is_suitable)
            .and_then(|batch| batch.join(waker))
        {
            return Some(place);
        }

        let ends_at = Some(Instant::now() + BATCH_DURATION).filter(|end| *end < fires_at)?;
        let batch = Batch::start(&runtime, ends_at);
        LATEST_BATCH.set(Some(Arc::clone(&batch)));
        batch.join(waker)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let waker = self
            .batch
            .wakers
            .lock()
            .as_mut()
            .map(|wakers| wakers.remove(self.key));
        drop(waker);
    }
}
