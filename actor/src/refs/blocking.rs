//! Blocks on a tell or an ask, for plain threads, blocking actors and `spawn_blocking`.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::Handle;

use super::ask::Ask;
use super::error::{AskError, SendError};
use super::tell::Tell;
#[cfg(feature = "testkit")]
use crate::process::lockstep::Follower;
use crate::time::{TimerDriver, park_until};

impl<M: Send + 'static> Tell<'_, M> {
    /// Enqueues the message from synchronous code, blocking the thread while the mailbox is full.
    ///
    /// Call this instead of awaiting the tell, from a thread outside the runtime, from
    /// `spawn_blocking`, or from a hook of a blocking actor.
    ///
    /// On a current-thread runtime, actors make progress only while a thread is inside that
    /// runtime's own `block_on`. If that thread calls this method between two `block_on` calls, a
    /// full mailbox cannot drain and the call times out.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`tell`](crate::ActorRef::tell).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, because blocking a runtime worker could deadlock.
    pub fn blocking(mut self) -> Result<(), SendError<M>> {
        #[cfg(feature = "testkit")]
        if Follower::is_current() {
            let result = Follower::block_on(&mut self);
            return result.unwrap_or_else(|| Err(self.fail(SendError::Stopped)));
        }

        let environment = Arc::clone(self.environment());
        let Some(runtime) = environment.runtime() else {
            return Err(self.fail(SendError::Stopped));
        };

        block_on_with_timers(runtime, &environment.timer_driver, self)
    }
}

impl<M: Send + 'static, R: Send + 'static> Ask<'_, M, R> {
    /// Performs the ask from synchronous code, blocking the thread until the reply arrives.
    ///
    /// If no thread is driving the actor's runtime (see [`Tell::blocking`]), the call fails with
    /// [`AskError::Expired`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`ask`](crate::ActorRef::ask).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, like [`Tell::blocking`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use greenroom::prelude::*;
    /// # struct Table;
    /// # #[actor] impl Table { #[message] fn rows(&mut self) -> u64 { 7 } }
    /// fn count_rows(table: &ActorRef<TableMsg>) -> Result<u64, AskError> {
    ///     table.rows().timeout(Duration::from_secs(60)).blocking()
    /// }
    /// ```
    pub fn blocking(self) -> Result<R, AskError> {
        #[cfg(feature = "testkit")]
        if Follower::is_current() {
            return Follower::block_on(self).unwrap_or(Err(AskError::Killed));
        }

        let environment = Arc::clone(self.environment());
        let Some(runtime) = environment.runtime() else {
            return Err(AskError::Stopped);
        };

        block_on_with_timers(runtime, &environment.timer_driver, self)
    }
}

/// Blocks on `future` and fires the system's due timers while waiting. Otherwise timeouts would
/// never expire on a current-thread runtime that no thread is driving.
fn block_on_with_timers<T>(
    runtime: &Handle,
    timer_driver: &TimerDriver,
    future: impl Future<Output = T>,
) -> T {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let mut future = pin!(future);

    // The loop runs within a single poll. `block_on` is used only to enter the runtime context and
    // to panic if called from async code.
    runtime.block_on(async {
        loop {
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if let Poll::Ready(output) = polled {
                return output;
            }

            let next_timer = timer_driver.fire_due();
            park_until(next_timer);
        }
    })
}

/// A waker that unparks a thread.
struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
