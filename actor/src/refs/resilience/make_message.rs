//! [`MakeMessage`]: builds the message for each attempt of a guarded ask.

use std::fmt;

use crate::refs::Reply;

/// Builds the message for each attempt of a guarded ask.
///
/// Implemented for wrappers of an `FnOnce` closure, an `FnMut` closure, and the arguments of a
/// generated call method. This trait is sealed.
pub trait MakeMessage<M, R>: sealed::Sealed {
    /// Builds the next message, or returns `None` if its inputs have been consumed.
    fn make(&mut self, reply: Reply<R>) -> Option<M>;

    /// Returns whether another message can be built.
    fn has_more(&self) -> bool;
}

mod sealed {
    pub trait Sealed {}
}

/// A closure that builds a single message.
pub(super) struct Once<F>(pub(super) Option<F>);

impl<F> sealed::Sealed for Once<F> {}

impl<M, R, F: FnOnce(Reply<R>) -> M> MakeMessage<M, R> for Once<F> {
    fn make(&mut self, reply: Reply<R>) -> Option<M> {
        self.0.take().map(|make_message| make_message(reply))
    }

    fn has_more(&self) -> bool {
        self.0.is_some()
    }
}

/// A closure that can build any number of messages.
pub(super) struct Repeatable<F>(pub(super) F);

impl<F> sealed::Sealed for Repeatable<F> {}

impl<M, R, F: FnMut(Reply<R>) -> M> MakeMessage<M, R> for Repeatable<F> {
    fn make(&mut self, reply: Reply<R>) -> Option<M> {
        Some((self.0)(reply))
    }

    fn has_more(&self) -> bool {
        true
    }
}

/// The arguments of a generated call method. The first message consumes them, unless the method is
/// idempotent.
pub struct Arguments<A, M, R> {
    pub(super) arguments: Option<A>,
    pub(super) make_message: fn(&mut Option<A>, Reply<R>) -> Option<M>,
}

impl<A, M, R> sealed::Sealed for Arguments<A, M, R> {}

impl<A, M, R> MakeMessage<M, R> for Arguments<A, M, R> {
    fn make(&mut self, reply: Reply<R>) -> Option<M> {
        (self.make_message)(&mut self.arguments, reply)
    }

    fn has_more(&self) -> bool {
        self.arguments.is_some()
    }
}

impl<A, M, R> fmt::Debug for Arguments<A, M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Arguments")
    }
}
