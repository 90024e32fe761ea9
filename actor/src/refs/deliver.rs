//! The port behind a reference: whatever can take messages for an actor implements it.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::signal::{StopReason, Terminated};

/// Who stands behind a reference, whatever its messages are.
pub(crate) trait AnyActor: Send + Sync {
    /// The identity of this way to the actor: an adapter has one of its own.
    fn id(&self) -> ActorId;

    /// The actor whose mailbox the messages end up in.
    fn owner_id(&self) -> ActorId;

    /// That actor itself; a way to it may end earlier.
    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor>;

    fn path(&self) -> ActorPath;

    fn environment(&self) -> &Arc<Environment>;

    fn stop(self: Arc<Self>);

    fn kill(self: Arc<Self>);

    fn is_stopped(&self) -> bool;

    /// How many messages it was ever sent, if it handles them in that order, and how many of those
    /// are not handled.
    fn progress(&self) -> (Option<u64>, usize);

    /// How many messages are there that are not handled.
    fn load(&self) -> usize {
        self.progress().1
    }

    /// How full its mailbox is, from 0 to 1.
    fn utilization(&self) -> f64;

    /// Tells `watcher` of the actor's end, at once if it has ended; replaces the one of its id.
    fn watch(&self, watcher: Watcher);

    fn unwatch(&self, watcher: WatcherId);

    /// Whether it is known only as long as somebody has a reference to it, as an actor of another
    /// node: so whoever watches it keeps one.
    fn watch_needs_strong_ref(&self) -> bool {
        false
    }

    /// Notes that this actor waits for `other`.
    fn add_wait_target(&self, target: Arc<dyn AnyActor>);

    /// All for whom it waits.
    fn wait_targets(&self) -> Vec<Arc<dyn AnyActor>>;

    /// Notes that it does no more.
    fn remove_wait_target(&self, address: usize);
}

/// A way that leads to another one: all but its identity is that one's.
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

    fn is_stopped(&self) -> bool {
        self.target().is_stopped()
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

    fn add_wait_target(&self, target: Arc<dyn AnyActor>) {
        self.target().add_wait_target(target);
    }

    fn wait_targets(&self) -> Vec<Arc<dyn AnyActor>> {
        self.target().wait_targets()
    }

    fn remove_wait_target(&self, address: usize) {
        self.target().remove_wait_target(address);
    }
}

/// Takes messages for an actor: its mailbox, an adapter before it, or the way to another node.
pub(crate) trait Deliver<M>: AnyActor {
    /// Takes the message now or not at all.
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>>;

    /// As `push`, for a sender that can yield: it may be told `Refusal::MustYield`, and has to yield
    /// before it tries again.
    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.push(envelope)
    }

    /// `push_cooperative` of a plain message, by value: what is written to memory in parts and read as
    /// a whole at once costs a third of a push.
    #[inline]
    fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        self.push_cooperative(Envelope::new(message))
    }

    /// Waits for a place. Admission does not depend on the message, so that a message is converted
    /// or encoded only once there is room for it.
    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>>;

    /// Takes the message into the place that was reserved.
    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>>;

    /// Gives a place, or the wait for one, back.
    fn release(&self, reservation: &mut Reservation);

    /// The way to the same actor on which no message is lost with a connection, where there is one.
    #[cfg(feature = "remote")]
    fn reliable(&self) -> Option<Arc<dyn Deliver<M>>> {
        None
    }

    /// Whether it leads to another node.
    #[cfg(feature = "remote")]
    fn is_remote(&self) -> bool {
        false
    }
}

/// Chooses, of several actors, the one that gets a message.
pub(crate) trait Router<M>: Send + Sync {
    /// One that has not ended, or who stands for all of them while there is none.
    fn select(&self, message: &M) -> Arc<dyn Deliver<M>>;

    /// How full their mailboxes are in the mean, from 0 to 1.
    fn utilization(&self) -> f64;

    /// Whether nobody is to come who could be chosen.
    fn is_closed(&self) -> bool;

    /// Stands for all of them while none is chosen.
    fn fallback(&self) -> &Arc<dyn Deliver<M>>;
}

/// The way to an actor, borrowed from a reference or chosen for one message.
pub(crate) enum Route<'a, M> {
    Borrowed(&'a Arc<dyn Deliver<M>>),
    Resolved(Arc<dyn Deliver<M>>),
    /// Not chosen yet: that is done when the message is sent, not when its future is made.
    Unresolved(Arc<dyn Router<M>>),
}

impl<M> Route<'_, M> {
    /// Settles on one of several for this message, and hands out who has chosen.
    #[inline]
    pub(super) fn resolve(&mut self, message: &M) -> Option<Arc<dyn Router<M>>> {
        let Self::Unresolved(router) = self else {
            return None;
        };
        let router = Arc::clone(router);
        *self = Self::Resolved(router.select(message));
        Some(router)
    }

    /// Settles on another one, after the one that was chosen has ended; false if none is to come.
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
    /// It is still here.
    Refused(Refused<M>),
    /// It was consumed on the way; it has been counted.
    Lost(RefusalReason),
}

impl<M> From<Refused<M>> for Undelivered<M> {
    fn from(refused: Refused<M>) -> Self {
        Self::Refused(refused)
    }
}

/// Who watches. Ids are a system's own, and an actor can be watched out of another system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatcherId {
    // First, so that within a system the order is that of the ids.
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

/// Somebody who wants to know when an actor ends.
pub(crate) struct Watcher {
    /// Who watches, so that it can be taken back.
    pub(crate) id: WatcherId,
    pub(crate) callback: Box<dyn FnOnce(Terminated) + Send>,
}

/// Nobody: stands where all have ended whom a message could have gone to.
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
        let (path, reason) = (self.path.clone(), StopReason::Stopped);
        (watcher.callback)(Terminated {
            id: self.id,
            path,
            reason,
        });
    }

    fn unwatch(&self, _watcher: WatcherId) {}

    fn add_wait_target(&self, _target: Arc<dyn AnyActor>) {}

    fn wait_targets(&self) -> Vec<Arc<dyn AnyActor>> {
        Vec::new()
    }

    fn remove_wait_target(&self, _address: usize) {}
}
