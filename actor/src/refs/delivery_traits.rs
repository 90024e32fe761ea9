//! The internal traits behind `ActorRef`, implemented by every kind of delivery target.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::start_claims::StartClaims;
use super::wait::WaitTarget;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::signal::{StopReason, Terminated};

/// The operations on an actor that do not depend on its message type.
pub(crate) trait AnyActor: Send + Sync {
    /// Returns the id of this target. An adapter has its own id.
    fn id(&self) -> ActorId;

    /// Returns the id of the actor whose mailbox receives the messages.
    fn owner_id(&self) -> ActorId;

    /// Returns the actor that receives the messages, which may outlive this adapter or forwarder.
    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor>;

    fn path(&self) -> ActorPath;

    fn environment(&self) -> &Arc<Environment>;

    fn stop(self: Arc<Self>);

    fn kill(self: Arc<Self>);

    fn restart(self: Arc<Self>);

    fn is_stopped(&self) -> bool;

    /// Returns whether the actor accepts messages from the current sender. A stopping actor accepts
    /// those of the senders that help to finish its work.
    fn admits_sender(&self) -> bool {
        !self.is_stopped()
    }

    /// Returns whether a sender that has to wait does so for capacity, and not for an actor.
    fn is_reachable(&self) -> bool {
        true
    }

    /// Returns whether this is the reference to a sharded actor, which stands for its key.
    #[cfg(feature = "remote")]
    fn is_sharded(&self) -> bool {
        false
    }

    /// Calls `notify` whenever this sharded actor has lost its state, until `watcher` unwatches it.
    #[cfg(feature = "remote")]
    fn watch_state(&self, _watcher: WatcherId, _notify: StateLostFn) {}

    /// Returns where the messages go, if a peer has sent this reference. The type of that is in a
    /// higher layer.
    #[cfg(feature = "remote")]
    fn remote_target(&self) -> Option<&dyn std::any::Any> {
        None
    }

    /// Records that this actor has sent a message to one of its ancestors, which is stopping.
    fn record_sent_to_ancestor(&self) {}

    /// Returns the total number of messages ever enqueued, if the actor handles them in FIFO order,
    /// and the number not yet handled.
    fn progress(&self) -> (Option<u64>, usize);

    /// Returns the number of messages not yet handled.
    fn load(&self) -> usize {
        let (_, unhandled) = self.progress();
        unhandled
    }

    /// Returns the mailbox utilization, from 0 to 1.
    fn utilization(&self) -> f64;

    /// Notifies `watcher` when the actor terminates, or immediately if it already has. Replaces any
    /// watcher with the same id.
    fn watch(&self, watcher: Watcher);

    fn unwatch(&self, watcher: WatcherId);

    /// Polls for the termination, which costs less than a watcher. Returns `None` if this is not a
    /// local actor, or if another task is already waiting in this way.
    fn poll_terminated(&self, _cx: &Context<'_>) -> Option<Poll<StopReason>> {
        None
    }

    /// Returns whether a watcher must hold a strong reference. This is true for a remote actor,
    /// which is tracked only while a reference to it exists.
    fn watch_needs_strong_ref(&self) -> bool {
        false
    }

    /// Returns this actor's position below `supervisor`, an actor of the same system. Returns
    /// `None` if it is elsewhere in the tree, or is not a local actor.
    fn branch_of(&self, _supervisor: ActorId) -> Option<Branch> {
        None
    }

    /// Returns the claims of this actor, if it is a local one whose `started` hook is running.
    fn claims_while_starting(&self) -> Option<&StartClaims> {
        None
    }

    /// Returns the name of the actor's node, if that is another one. Its path is then not unique.
    fn peer_name(&self) -> Option<&str> {
        None
    }

    /// Records that this actor is waiting for `target`. The wait-for graph has only local actors.
    fn add_wait_target(&self, _target: Arc<WaitTarget>) {}

    /// Returns what this actor is waiting for.
    fn wait_targets(&self) -> Vec<Arc<WaitTarget>> {
        Vec::new()
    }

    /// Returns the worker on which the ask at `address` depends, if this is a pool.
    fn worker_of(&self, _address: usize) -> Option<Arc<dyn AnyActor>> {
        None
    }

    /// Removes the wait target whose `Arc` points to `address`.
    fn remove_wait_target(&self, _address: usize) {}
}

/// The position of an actor below a supervisor.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Branch {
    /// The supervisor's child on the path to the actor.
    pub(crate) child: ActorId,
    /// Whether the actor is a descendant of `child`, instead of `child` itself.
    pub(crate) is_descendant: bool,
}

/// A wrapper around an actor reference, such as a message adapter, that has its own id and
/// delegates every other `AnyActor` method to the wrapped actor.
pub(crate) trait Forwarder: Send + Sync {
    fn own_id(&self) -> ActorId;

    fn target(&self) -> &dyn AnyActor;

    fn target_arc(&self) -> Arc<dyn AnyActor>;
}

impl<T: Forwarder> AnyActor for T {
    fn id(&self) -> ActorId {
        self.own_id()
    }

    fn owner_id(&self) -> ActorId {
        self.target().owner_id()
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self.target_arc().into_owner()
    }

    fn path(&self) -> ActorPath {
        self.target().path()
    }

    fn environment(&self) -> &Arc<Environment> {
        self.target().environment()
    }

    fn stop(self: Arc<Self>) {
        self.target_arc().stop();
    }

    fn kill(self: Arc<Self>) {
        self.target_arc().kill();
    }

    fn restart(self: Arc<Self>) {
        self.target_arc().restart();
    }

    fn is_stopped(&self) -> bool {
        self.target().is_stopped()
    }

    fn is_reachable(&self) -> bool {
        self.target().is_reachable()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        self.target().progress()
    }

    fn utilization(&self) -> f64 {
        self.target().utilization()
    }

    fn watch(&self, watcher: Watcher) {
        self.target().watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.target().unwatch(watcher);
    }

    fn watch_needs_strong_ref(&self) -> bool {
        self.target().watch_needs_strong_ref()
    }

    fn peer_name(&self) -> Option<&str> {
        self.target().peer_name()
    }

    fn add_wait_target(&self, target: Arc<WaitTarget>) {
        self.target().add_wait_target(target);
    }

    fn wait_targets(&self) -> Vec<Arc<WaitTarget>> {
        self.target().wait_targets()
    }

    fn worker_of(&self, address: usize) -> Option<Arc<dyn AnyActor>> {
        self.target().worker_of(address)
    }

    fn remove_wait_target(&self, address: usize) {
        self.target().remove_wait_target(address);
    }
}

/// A destination for an actor's messages: its mailbox, an adapter, or a proxy for a remote actor.
pub(crate) trait Deliver<M>: AnyActor {
    /// Enqueues the message or refuses it, without waiting.
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>>;

    /// Like `push`, for a sender that can yield. After `RefusalReason::MustYield`, the sender must
    /// yield before it retries.
    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.push(envelope)
    }

    /// Like `push_cooperative`, but takes a plain message by value. Writing an envelope to memory
    /// field by field and immediately reading it back whole would cost a third of a push.
    #[inline]
    fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        self.push_cooperative(Envelope::new(message))
    }

    /// Reserves mailbox capacity for one message, waiting if necessary. The message itself is not
    /// needed yet, so adapters and remote references convert or encode it only after the wait.
    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>>;

    /// Enqueues the message into the reserved slot.
    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>>;

    /// Releases a reserved slot, or cancels the wait for one.
    fn release(&self, reservation: &mut Reservation);

    /// Returns a target for the same actor that loses no messages when a connection drops, if there
    /// is one.
    #[cfg(feature = "remote")]
    fn reliable(&self) -> Option<Arc<dyn Deliver<M>>> {
        None
    }

    /// Takes queued messages back out of a local mailbox, oldest first, to deliver them elsewhere.
    #[cfg(feature = "remote")]
    fn recall(&self) -> std::collections::VecDeque<Envelope<M>> {
        std::collections::VecDeque::new()
    }

    /// Returns whether the actor is on another node.
    #[cfg(feature = "remote")]
    fn is_remote(&self) -> bool {
        false
    }

    /// Returns the reference from which this one was [narrowed](crate::ActorRef::narrow), if any.
    #[cfg(feature = "remote")]
    fn narrowed_from(&self) -> Option<&dyn AnyActor> {
        None
    }

    /// Returns the first error with which this reference failed to encode a message.
    #[cfg(feature = "remote")]
    fn encode_error(&self) -> Option<&str> {
        None
    }

    /// Called in place of `push_reserved` if a message from another node cannot be decoded.
    #[cfg(feature = "remote")]
    fn on_undecodable(&self, _error: &dyn std::fmt::Display) {}
}

/// Selects which of several actors receives a message.
pub(crate) trait Router<M>: Send + Sync {
    /// Returns a live actor for `message`, or the fallback if there is none.
    fn select(&self, message: &M) -> Arc<dyn Deliver<M>>;

    /// Returns the mean mailbox utilization of the actors, from 0 to 1.
    fn utilization(&self) -> f64;

    /// Returns whether no actor is available and none is expected to become available.
    fn is_closed(&self) -> bool;

    /// Returns the placeholder destination that stands for the whole pool while no worker is
    /// selected.
    fn fallback(&self) -> &Arc<dyn Deliver<M>>;
}

/// The target of one send: borrowed from a reference, or selected by a router.
pub(crate) enum Route<'a, M> {
    Borrowed(&'a Arc<dyn Deliver<M>>),
    Resolved(Arc<dyn Deliver<M>>),
    /// The router has not selected a target yet. It does so when the message is sent, not when the
    /// future is created.
    Unresolved(Arc<dyn Router<M>>),
}

impl<M> Route<'_, M> {
    /// Returns the same route, without a borrow.
    pub(super) fn to_static(&self) -> Route<'static, M> {
        match self {
            Self::Borrowed(_) | Self::Resolved(_) => Route::Resolved(Arc::clone(&**self)),
            Self::Unresolved(router) => Route::Unresolved(Arc::clone(router)),
        }
    }

    /// Selects the target for `message` and returns the router. Returns `None` if the target is
    /// already known.
    #[inline]
    pub(super) fn resolve(&mut self, message: &M) -> Option<Arc<dyn Router<M>>> {
        let Self::Unresolved(router) = self else {
            return None;
        };

        let router = Arc::clone(router);
        *self = Self::Resolved(router.select(message));
        Some(router)
    }

    /// Selects another pool worker for `message` after the previous one has stopped. Returns
    /// `false` if the router is closed.
    pub(super) fn reroute(&mut self, router: &dyn Router<M>, message: &M) -> bool {
        *self = Self::Resolved(router.select(message));
        !router.is_closed()
    }
}

impl<M> std::ops::Deref for Route<'_, M> {
    type Target = Arc<dyn Deliver<M>>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::Borrowed(target) => target,
            Self::Resolved(target) => target,
            Self::Unresolved(router) => router.fallback(),
        }
    }
}

/// A message that was not delivered.
pub(crate) enum Undelivered<M> {
    /// The message was refused and is returned to the sender.
    Refused(Refused<M>),
    /// The message was consumed before it was enqueued, and has been recorded as a dead letter.
    Lost(RefusalReason),
}

impl<M> Undelivered<M> {
    /// Converts the message, if it is returned.
    pub(crate) fn map<N>(self, convert: impl FnOnce(M) -> N) -> Undelivered<N> {
        match self {
            Self::Lost(reason) => Undelivered::Lost(reason),
            Self::Refused(Refused { envelope, reason }) => {
                let envelope = map_envelope(envelope, convert);
                Refused { envelope, reason }.into()
            }
        }
    }
}

/// Converts the message of `envelope`, and keeps its attachment.
pub(crate) fn map_envelope<M, N>(
    envelope: Envelope<M>,
    convert: impl FnOnce(M) -> N,
) -> Envelope<N> {
    Envelope {
        message: convert(envelope.message),
        attachment: envelope.attachment,
    }
}

impl<M> From<Refused<M>> for Undelivered<M> {
    fn from(refused: Refused<M>) -> Self {
        Self::Refused(refused)
    }
}

/// The id of a watcher. Includes the system, because actor ids are unique only within a system and
/// watches can cross systems.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatcherId {
    // Declared first, so that watchers within a system are ordered by actor id.
    id: ActorId,
    system: usize,
}

impl WatcherId {
    pub(crate) fn new(environment: &Arc<Environment>, id: ActorId) -> Self {
        Self {
            id,
            system: Arc::as_ptr(environment).addr(),
        }
    }
}

/// A callback that passes a [`Signal::StateLost`](crate::Signal::StateLost) to a watcher.
#[cfg(feature = "remote")]
pub(crate) type StateLostFn = Arc<dyn Fn(crate::signal::Signal) + Send + Sync>;

/// A callback that runs when the watched actor terminates.
pub(crate) struct Watcher {
    /// The watcher's id, which `unwatch` takes to cancel the watch.
    pub(crate) id: WatcherId,
    pub(crate) callback: Box<dyn FnOnce(Terminated) + Send>,
}

/// A placeholder that behaves like a terminated actor. Used when a message has no live target.
pub(crate) struct DeadRef {
    id: ActorId,
    path: ActorPath,
    environment: Arc<Environment>,
}

impl DeadRef {
    pub(crate) fn new(path: ActorPath, environment: Arc<Environment>) -> Self {
        Self {
            id: environment.next_id(),
            path,
            environment,
        }
    }
}

impl AnyActor for DeadRef {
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
        self.path.clone()
    }

    fn environment(&self) -> &Arc<Environment> {
        &self.environment
    }

    fn stop(self: Arc<Self>) {}

    fn kill(self: Arc<Self>) {}

    fn restart(self: Arc<Self>) {}

    fn is_stopped(&self) -> bool {
        true
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    fn utilization(&self) -> f64 {
        0.0
    }

    fn watch(&self, watcher: Watcher) {
        (watcher.callback)(Terminated {
            id: self.id,
            path: self.path.clone(),
            reason: StopReason::Stopped,
        });
    }

    fn unwatch(&self, _watcher: WatcherId) {}
}
