//! Blocking versions of `tell` and `ask`, for plain threads, blocking actors and `spawn_blocking`.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::Handle;

use super::actor_ref::ActorRef;
use super::error::{AskError, SendError};
use super::reply::Reply;
use crate::time::{TimerDriver, park_until};

impl<M: Send + 'static> ActorRef<M> {
    /// Enqueues `message` from synchronous code, blocking the thread for up to 5 s while the
    /// mailbox is full.
    ///
    /// Call this from a thread outside the runtime or from `spawn_blocking`. Handlers, including
    /// those of blocking actors, are async code and use [`tell`](Self::tell).
    ///
    /// On a current-thread runtime, actors make progress only while a thread is inside that
    /// runtime's own `block_on`. If that thread calls this method between two `block_on` calls, a
    /// full mailbox cannot drain and the call times out.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`tell`](Self::tell).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, because blocking a runtime worker could deadlock. The
    /// hooks of a blocking actor run on a dedicated thread and may call it.
    pub fn blocking_tell(&self, message: M) -> Result<(), SendError<M>> {
        let environment = self.inner().environment();
        let Some(runtime) = environment.runtime() else {
            return Err(SendError::Stopped(message));
        };

        block_on_with_timers(runtime, &environment.timer_driver, self.tell(message))
    }

    /// Performs an [`ask`](Self::ask) from synchronous code, blocking the thread for up to 5 s
    /// until the reply arrives.
    ///
    /// If no thread is driving the actor's runtime (see [`blocking_tell`](Self::blocking_tell)),
    /// the call fails with [`AskError::Expired`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`ask`](Self::ask).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, like [`blocking_tell`](Self::blocking_tell).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use greenroom::prelude::*;
    /// # fn demo(counter: ActorRef<Reply<u64>>) {
    /// std::thread::spawn(move || match counter.blocking_ask(|reply| reply) {
    ///     Ok(count) => println!("{count}"),
    ///     Err(error) => eprintln!("{error}"),
    /// });
    /// # }
    /// ```
    pub fn blocking_ask<R, F>(&self, make_message: F) -> Result<R, AskError>
    where
        R: Send + 'static,
        F: FnOnce(Reply<R>) -> M,
    {
        let environment = self.inner().environment();
        let Some(runtime) = environment.runtime() else {
            return Err(AskError::Stopped);
        };

        block_on_with_timers(runtime, &environment.timer_driver, self.ask(make_message))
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
