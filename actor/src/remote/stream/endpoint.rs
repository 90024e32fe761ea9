//! [`Endpoint`]: the target of a stream's messages, which is exported like an actor.
//!
//! An endpoint is not an actor because a stream is created during serialization, which cannot wait
//! for a spawn, and because the consumer's own task must drain it. It holds one decoded message.
//! The others wait in its inbound queue, where flow control bounds their number and size.

use std::fmt::Display;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::error::{StreamError, truncate};
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Undelivered, Watcher, WatcherId};
use crate::sync::Mutex;

/// A mailbox for one message, whose only sender is the inbound queue of its export.
struct Endpoint<M> {
    id: ActorId,
    environment: Arc<Environment>,
    state: Mutex<State<M>>,
}

struct State<M> {
    message: Option<M>,
    /// The error that the receiver gets once no message is left.
    error: Option<StreamError>,
    /// Whether messages are dropped: the receiver is gone, or an earlier message was undecodable.
    is_discarding: bool,
    sender: Option<Waker>,
    receiver: Option<Waker>,
}

impl<M> Endpoint<M> {
    fn close(&self, error: StreamError) {
        let receiver = {
            let mut state = self.state.lock();
            state.error.get_or_insert(error);
            state.receiver.take()
        };

        if let Some(receiver) = receiver {
            receiver.wake();
        }
    }
}

/// The receiving half of an endpoint. Once it is dropped, the endpoint discards all messages.
pub(super) struct Receiver<M>(Arc<Endpoint<M>>);

impl<M: Send + 'static> Receiver<M> {
    pub(super) fn new(environment: &Arc<Environment>) -> Self {
        Self(Arc::new(Endpoint {
            id: environment.next_id(),
            environment: Arc::clone(environment),
            state: Mutex::new(State {
                message: None,
                error: None,
                is_discarding: false,
                sender: None,
                receiver: None,
            }),
        }))
    }

    /// Returns a reference to the endpoint, which must be sent to one peer, once.
    pub(super) fn actor_ref(&self) -> ActorRef<M> {
        ActorRef::new(Arc::clone(&self.0) as _)
    }

    /// Closes the endpoint when the node of the opposite endpoint, `remote`, is lost or leaves.
    /// The release of the export is not enough: after a peer has left, that waits until all of its
    /// other streams are drained.
    pub(super) fn watch<N: Send + 'static>(&self, remote: &ActorRef<N>) {
        let endpoint = Arc::downgrade(&self.0);
        remote.inner().watch(Watcher {
            id: WatcherId::new(&self.0.environment, self.0.id),
            callback: Box::new(move |_| {
                if let Some(endpoint) = endpoint.upgrade() {
                    endpoint.close(StreamError::NodeLost);
                }
            }),
        });
    }

    /// Receives the next message. Fails if there is none and the peer can send no more.
    pub(super) async fn recv(&self) -> Result<M, StreamError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    fn poll_recv(&self, cx: &Context<'_>) -> Poll<Result<M, StreamError>> {
        // Wakers can run user code, so they are cloned, woken and dropped outside the lock.
        let waker = cx.waker().clone();
        let mut state = self.0.state.lock();
        if let Some(message) = state.message.take() {
            let sender = state.sender.take();
            drop(state);

            if let Some(sender) = sender {
                sender.wake();
            }
            return Poll::Ready(Ok(message));
        }

        if let Some(error) = &state.error {
            return Poll::Ready(Err(error.clone()));
        }

        let _previous = state.receiver.replace(waker);
        drop(state);
        Poll::Pending
    }
}

impl<M> Drop for Receiver<M> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_discarding = true;
        let sender = state.sender.take();
        // The binding keeps the message until the lock is released, because its `Drop` is user
        // code.
        let _message = state.message.take();
        drop(state);

        if let Some(sender) = sender {
            sender.wake();
        }
    }
}

impl<M: Send + 'static> Deliver<M> for Endpoint<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        let mut state = self.state.lock();
        if !state.is_discarding {
            debug_assert!(state.message.is_none(), "the sender reserves the slot");
            state.message = Some(envelope.message);
            let receiver = state.receiver.take();
            drop(state);

            if let Some(receiver) = receiver {
                receiver.wake();
            }
        }

        Ok(())
    }

    /// Waits until the slot is free. With one sender, it stays free without a reservation.
    fn poll_reserve(
        &self,
        _reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let waker = cx.waker().clone();
        let mut state = self.state.lock();
        if state.message.is_none() {
            return Poll::Ready(Ok(()));
        }

        let _previous = state.sender.replace(waker);
        drop(state);
        Poll::Pending
    }

    fn push_reserved(
        &self,
        _reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        self.push(envelope)
    }

    fn release(&self, _reservation: &mut Reservation) {}

    fn on_undecodable(&self, error: &dyn Display) {
        self.state.lock().is_discarding = true;
        self.close(StreamError::Decode(truncate(error)));
    }
}

impl<M: Send + 'static> AnyActor for Endpoint<M> {
    fn id(&self) -> ActorId {
        self.id
    }

    fn owner_id(&self) -> ActorId {
        self.id
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self
    }

    fn path(&self) -> ActorPath {
        ActorPath::root("stream")
    }

    fn environment(&self) -> &Arc<Environment> {
        &self.environment
    }

    fn stop(self: Arc<Self>) {}

    fn kill(self: Arc<Self>) {}

    fn restart(self: Arc<Self>) {}

    fn is_stopped(&self) -> bool {
        false
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    fn utilization(&self) -> f64 {
        0.0
    }

    /// Does nothing, because an endpoint never terminates. It lasts until the peer releases it.
    fn watch(&self, _watcher: Watcher) {}

    /// Closes the endpoint. The only watcher is the association, which stops watching when it
    /// removes the export: the peer has dropped its reference, never received it, or is lost.
    fn unwatch(&self, _watcher: WatcherId) {
        self.close(StreamError::NodeLost);
    }
}
