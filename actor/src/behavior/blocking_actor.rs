//! [`BlockingActor`]: what can run on a dedicated thread, including state that is not `Send`.
//!
//! # Design
//!
//! [`Actor`] requires `Send`, which keeps the runtime and generic user code simple. For state that
//! is not `Send`, the macro therefore implements it on a wrapper around a [`ThreadBound`]. A
//! dedicated thread calls the factory, polls every hook and drops the actor's task, so the
//! wrapper's checks never fail. The state itself is no `Actor`, so other spawns do not compile.

use std::fmt;
use std::future::{Future, poll_fn};

use send_wrapper::SendWrapper;

use super::actor::Actor;

/// A type that can run as an actor on a dedicated thread: any [`Actor`], or a type with
/// `#[actor(not_send)]`. See [`System::spawn_blocking_actor`](crate::System::spawn_blocking_actor).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor",
    note = "put `#[actor]` on an `impl` block of its methods, or `#[actor(not_send)]` if it is not \
            `Send`"
)]
pub trait BlockingActor: Sized + 'static {
    /// The actor that runs: the type itself, or the wrapper that `#[actor(not_send)]` generates.
    type Actor: Actor;

    /// Returns the actor, which must then stay on the current thread.
    #[doc(hidden)]
    fn into_actor(self) -> Self::Actor;
}

#[diagnostic::do_not_recommend]
impl<A: Actor> BlockingActor for A {
    type Actor = Self;

    fn into_actor(self) -> Self {
        self
    }
}

/// A value that is `Send`, but panics if another thread uses or drops it.
pub struct ThreadBound<T>(SendWrapper<T>);

impl<T> ThreadBound<T> {
    /// Binds `value` to the current thread.
    pub fn new(value: T) -> Self {
        Self(SendWrapper::new(value))
    }

    /// Returns the value.
    pub fn get_mut(&mut self) -> &mut T {
        &mut self.0
    }

    /// Binds `future` to the current thread.
    pub fn future(future: T) -> impl Future<Output = T::Output> + Send
    where
        T: Future,
    {
        // The wrong thread skips the destructor. A pinned value's memory must then stay allocated.
        let mut future = ThreadBound::new(Box::pin(future));
        poll_fn(move |cx| future.get_mut().as_mut().poll(cx))
    }
}

impl<T> fmt::Debug for ThreadBound<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ThreadBound").finish_non_exhaustive()
    }
}
