//! [`Target`]: the receiver type of the call methods that `#[actor]` generates.

use std::future::Future;

use super::actor_ref::ActorRef;
use super::ask::Ask;
use super::error::{AskError, SendError};
use super::reply::Reply;
use super::tell::Tell;

/// A destination for messages of one type, such as an actor reference or a pool.
///
/// The trait of call methods that [`actor`](macro@crate::actor) generates is implemented for every
/// `Target`.
///
/// `make_message` is a function pointer because a closure type could not be named in the associated
/// types. It returns `None` once the arguments have been consumed, so a target that retries cannot
/// send the same arguments twice.
#[diagnostic::on_unimplemented(
    message = "cannot send messages to `{Self}`",
    note = "call methods require an `ActorRef`, a `GuardedRef`, a `Pool`, or a reference to one"
)]
pub trait Target {
    /// The type of the messages that this actor reference or pool accepts.
    type Msg: Send + 'static;
    /// The error of a tell, that is, a call that expects no reply.
    type TellError;
    /// The error of an ask, that is, a call that waits for a reply.
    type AskError;
    /// The future of a call that has no reply.
    type Tell<'a, A: Send + 'static>: Future<Output = Result<(), Self::TellError>> + Send
    where
        Self: 'a;
    /// The future of a call that has a reply.
    type Ask<'a, A: Send + 'static, R: Send + 'static>: Future<Output = Result<R, Self::AskError>>
        + Send
    where
        Self: 'a;

    /// Sends the message that `make_message` builds from `arguments`.
    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<Self::Msg>,
    ) -> Self::Tell<'_, A>;

    /// Sends the message that `make_message` builds from `arguments` and a `Reply`, and waits for
    /// the reply.
    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>, Reply<R>) -> Option<Self::Msg>,
    ) -> Self::Ask<'_, A, R>;
}

impl<M: Send + 'static> Target for ActorRef<M> {
    type Msg = M;
    type TellError = SendError<M>;
    type AskError = AskError;
    type Tell<'a, A: Send + 'static> = Tell<'a, M>;
    type Ask<'a, A: Send + 'static, R: Send + 'static> = Ask<'a, M, R>;

    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<M>,
    ) -> Tell<'_, M> {
        let message = make_message(&mut Some(arguments));
        self.tell(message.expect("the first attempt has its arguments"))
    }

    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>, Reply<R>) -> Option<M>,
    ) -> Ask<'_, M, R> {
        self.ask(|reply| {
            make_message(&mut Some(arguments), reply).expect("the first attempt has its arguments")
        })
    }
}

impl<T: Target + ?Sized> Target for &T {
    type Msg = T::Msg;
    type TellError = T::TellError;
    type AskError = T::AskError;
    type Tell<'a, A: Send + 'static>
        = T::Tell<'a, A>
    where
        Self: 'a;
    type Ask<'a, A: Send + 'static, R: Send + 'static>
        = T::Ask<'a, A, R>
    where
        Self: 'a;

    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<T::Msg>,
    ) -> T::Tell<'_, A> {
        T::call_tell(self, arguments, make_message)
    }

    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>, Reply<R>) -> Option<T::Msg>,
    ) -> T::Ask<'_, A, R> {
        T::call_ask(self, arguments, make_message)
    }
}
