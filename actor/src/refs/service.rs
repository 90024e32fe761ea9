//! Adapts an actor reference to `tower::Service` (feature `tower`).

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tower_service::Service;

use super::actor_ref::ActorRef;
use super::ask::Ask;
use super::delivery_traits::Route;
use super::error::AskError;
use super::reply::Reply;

/// A tower service that sends each request to an actor as an ask. See [`ActorRef::service`].
///
/// The service is always ready while the actor runs. Each ask waits for mailbox capacity within its
/// own timeout, so `poll_ready` reserves nothing that a caller could leak, and clones need no
/// shared state.
pub struct ActorService<M, Q, R, F> {
    actor: ActorRef<M>,
    make_message: Arc<F>,
    _marker: PhantomData<fn(Q) -> R>,
}

#[cfg(feature = "tower")]
impl<M: Send + 'static> ActorRef<M> {
    /// Returns a [`Service`] that turns each call into an ask. `make_message` builds the message
    /// from the request and its `Reply`.
    ///
    /// # Errors
    ///
    /// Calls fail like an [`ask`](Self::ask) with the default timeout. `poll_ready` returns
    /// [`AskError::Stopped`] once the actor has stopped.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use tower_service::Service;
    /// # struct Doubler;
    /// # #[actor] impl Doubler { #[message] fn double(&mut self, n: u32) -> u32 { 2 * n } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let doubler = system.spawn("doubler", || Doubler).await?;
    /// let mut service = doubler.service(DoublerMsg::Double);
    /// assert_eq!(service.call(21).await?, 42);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn service<Q, R, F>(&self, make_message: F) -> ActorService<M, Q, R, F>
    where
        F: Fn(Q, Reply<R>) -> M,
    {
        ActorService {
            actor: self.clone(),
            make_message: Arc::new(make_message),
            _marker: PhantomData,
        }
    }
}

impl<M, Q, R, F> Service<Q> for ActorService<M, Q, R, F>
where
    M: Send + 'static,
    R: Send + 'static,
    F: Fn(Q, Reply<R>) -> M,
{
    type Response = R;
    type Error = AskError;
    type Future = ServiceAsk<M, R>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), AskError>> {
        if self.actor.is_stopped() {
            return Poll::Ready(Err(AskError::Stopped));
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Q) -> ServiceAsk<M, R> {
        let route = Route::Resolved(Arc::clone(self.actor.inner()));
        ServiceAsk(Ask::new(route, |reply| (self.make_message)(request, reply)))
    }
}

impl<M, Q, R, F> Clone for ActorService<M, Q, R, F> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            make_message: Arc::clone(&self.make_message),
            _marker: PhantomData,
        }
    }
}

impl<M, Q, R, F> fmt::Debug for ActorService<M, Q, R, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorService({:?})", self.actor)
    }
}

/// The response future of [`ActorService`]. Like [`Ask`], but does not borrow the reference.
///
/// # Cancel safety
///
/// See [`Ask`].
#[must_use = "a call does nothing unless awaited"]
pub struct ServiceAsk<M: 'static, R: Send + 'static>(Ask<'static, M, R>);

impl<M: Send + 'static, R: Send + 'static> Future for ServiceAsk<M, R> {
    type Output = Result<R, AskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<M: 'static, R: Send + 'static> fmt::Debug for ServiceAsk<M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceAsk({:?})", self.0)
    }
}
