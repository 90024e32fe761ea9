//! The verbs for code that is not async: a thread of one's own, a blocking actor, `spawn_blocking`.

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
    /// [`tell`](Self::tell) from sync code: blocks the thread while there is no room, for at most
    /// 5 s.
    ///
    /// From a thread of the program's own or from `spawn_blocking`; handlers, also those of
    /// blocking actors, are async code and use `tell`.
    ///
    /// In a runtime of one thread actors go on only while some thread is in the `block_on` of that
    /// runtime itself. Called from that thread, between two such calls, this can only wait in vain.
    ///
    /// # Errors
    ///
    /// As [`tell`](Self::tell).
    ///
    /// # Panics
    ///
    /// When called from async code: blocking a worker of the runtime could block what it waits for.
    /// The hooks of a blocking actor run on a thread of its own and may call it.
    pub fn blocking_tell(&self, message: M) -> Result<(), SendError<M>> {
        match self.inner().environment().runtime() {
            Some(runtime) => block_on_with_timers(
                runtime,
                &self.inner().environment().timer_driver,
                self.tell(message),
            ),
            None => Err(SendError::Stopped(message)),
        }
    }

    /// [`ask`](Self::ask) from sync code: blocks the thread until there is an answer, for at most
    /// 5 s. Where nobody drives the actor's runtime (see [`blocking_tell`](Self::blocking_tell)) it
    /// ends with [`AskError::Expired`].
    ///
    /// # Errors
    ///
    /// As [`ask`](Self::ask).
    ///
    /// # Panics
    ///
    /// When called from async code, as [`blocking_tell`](Self::blocking_tell).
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
        match self.inner().environment().runtime() {
            Some(runtime) => block_on_with_timers(
                runtime,
                &self.inner().environment().timer_driver,
                self.ask(make_message),
            ),
            None => Err(AskError::Stopped),
        }
    }
}

/// Blocks on a verb, and rings the alarms meanwhile: a runtime of one thread may have nobody who
/// drives it, and then no time-out would pass.
fn block_on_with_timers<T>(
    runtime: &Handle,
    timer_driver: &TimerDriver,
    future: impl Future<Output = T>,
) -> T {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let mut future = pin!(future);
    // All in one poll: what `block_on` is for here is its context, and its panic in async code.
    runtime.block_on(async {
        loop {
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if let Poll::Ready(output) = polled {
                return output;
            }
            park_until(timer_driver.fire_due());
        }
    })
}

/// Wakes a thread that is parked.
struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
