//! [`IndirectRef`]: a reference whose actor is replaced from time to time.
//!
//! # Design
//!
//! No message is buffered here. While there is no actor, a sender waits as it does for a full
//! mailbox, so a send that fails returns its message, and one that succeeds has reached an actor.
//!
//! A remote actor is looked up only while a sender waits, so an idle reference costs nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::Node;
use super::published_name::{PublishedName, Resolved};
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Undelivered, Watcher, WatcherId};
use crate::remote::messages::remote_message::RemoteMessage;
use crate::signal::{StopReason, Terminated};
use crate::sync::Mutex;

/// The delays between lookups, which double from the first to the longest.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(10);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The time without an actor after which a warning is logged. It is below the default timeout.
const WARN_AFTER: Duration = Duration::from_secs(4);

/// The refusal that makes a sender wait.
const MUST_WAIT: RefusalReason = RefusalReason::Full { may_wait: true };

/// Controls where the messages of a reference go.
pub struct IndirectRef<M: RemoteMessage>(Arc<Shared<M>>);

struct Shared<M: RemoteMessage> {
    id: ActorId,
    path: ActorPath,
    node: Node,
    this: Weak<Self>,
    state: Mutex<State<M>>,
}

struct State<M: RemoteMessage> {
    location: Location<M>,
    /// The task that runs while senders wait for an actor.
    search: Option<AbortHandle>,
    last_waiter: u64,
    waiters: BTreeMap<u64, Waiter<M>>,
    /// The slots of the senders whose reservation is granted. Any of them can use any slot.
    granted: Vec<Slot<M>>,
    watchers: BTreeMap<WatcherId, Watcher>,
    warnings: WarningLimiter,
}

enum Location<M: RemoteMessage> {
    Unknown,
    Local(ActorRef<M>),
    /// The name of the actor, and the result of its last lookup.
    Remote(PublishedName, Option<Resolved<M>>),
    Closed,
}

/// A sender that waits for an actor, or for a `slot` in its mailbox.
struct Waiter<M> {
    waker: Waker,
    slot: Option<Slot<M>>,
}

/// A reservation at one actor, which is released on drop.
struct Slot<M> {
    actor: Arc<dyn Deliver<M>>,
    reservation: Reservation,
}

impl<M> Drop for Slot<M> {
    fn drop(&mut self) {
        self.actor.release(&mut self.reservation);
    }
}

impl<M: RemoteMessage> IndirectRef<M> {
    /// Creates a reference without an actor. `path` names it in logs.
    #[must_use]
    pub fn new(node: &Node, path: ActorPath) -> Self {
        let state = State {
            location: Location::Unknown,
            search: None,
            last_waiter: 0,
            waiters: BTreeMap::new(),
            granted: Vec::new(),
            watchers: BTreeMap::new(),
            warnings: WarningLimiter::default(),
        };

        Self(Arc::new_cyclic(|this| Shared {
            id: node.shared.system.environment().next_id(),
            path,
            node: node.clone(),
            this: Weak::clone(this),
            state: Mutex::new(state),
        }))
    }

    /// Returns the reference for senders.
    #[must_use]
    pub fn actor_ref(&self) -> ActorRef<M> {
        ActorRef::new(Arc::clone(&self.0) as _)
    }

    /// Sends further messages to `actor`, which is on this node.
    pub fn point_to_local(&self, actor: ActorRef<M>) {
        self.0.relocate(Location::Local(actor));
    }

    /// Sends further messages to what the node `peer` publishes as `actor`.
    pub fn point_to_remote(&self, peer: &str, actor: &str) {
        self.point_to(PublishedName::new(peer, actor));
    }

    pub(super) fn point_to(&self, name: PublishedName) {
        self.0.relocate(Location::Remote(name, None));
    }

    /// Makes senders wait.
    pub fn clear(&self) {
        self.0.relocate(Location::Unknown);
    }

    /// Makes the reference behave like that of a terminated actor, for good.
    pub fn close(&self) {
        self.0.relocate(Location::Closed);

        let watchers = take(&mut self.0.state.lock().watchers);
        for watcher in watchers.into_values() {
            self.0.notify(watcher);
        }
    }
}

impl<M: RemoteMessage> Clone for IndirectRef<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: RemoteMessage> fmt::Debug for IndirectRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IndirectRef").field(&self.0.path).finish()
    }
}

impl<M: RemoteMessage> State<M> {
    const fn is_closed(&self) -> bool {
        matches!(self.location, Location::Closed)
    }

    /// Returns the actor, if it can take messages.
    fn actor(&self) -> Option<Arc<dyn Deliver<M>>> {
        let actor = match &self.location {
            Location::Local(actor) if !actor.is_stopped() => actor,
            Location::Remote(_, Some(resolved)) if resolved.is_usable() => &resolved.actor,
            _ => return None,
        };
        Some(Arc::clone(actor.inner()))
    }

    fn wakers(&self) -> Vec<Waker> {
        let waiters = self.waiters.values();
        waiters.map(|waiter| waiter.waker.clone()).collect()
    }
}

impl<M: RemoteMessage> Shared<M> {
    fn relocate(&self, location: Location<M>) {
        let mut state = self.state.lock();
        if state.is_closed() {
            return;
        }

        let previous = std::mem::replace(&mut state.location, location);
        let search = state.search.take();
        let wakers = state.wakers();
        drop(state);

        drop(previous);
        if let Some(search) = search {
            search.abort();
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Returns the actor, or else the reason for a refusal. Starts to search for a missing actor.
    fn actor_or_search(&self, state: &mut State<M>) -> Result<Arc<dyn Deliver<M>>, RefusalReason> {
        if let Some(actor) = state.actor() {
            return Ok(actor);
        }

        if state.is_closed() {
            return Err(RefusalReason::Stopped);
        }

        let environment = self.environment();
        if state.search.is_none()
            && let Some(runtime) = environment.runtime()
        {
            let task = Box::pin(Self::search(Weak::clone(&self.this)));
            state.search = Some(environment.spawner.spawn(runtime, task).abort_handle());
        }

        Err(MUST_WAIT)
    }

    /// Repeats the lookup until it succeeds or no sender waits.
    async fn search(this: Weak<Self>) {
        let started_at = Instant::now();
        let mut delay = FIRST_RETRY_DELAY;
        while let Some(this) = this.upgrade() {
            let problem = this.look_up().await.err();
            if this.end_search() {
                return;
            }

            let is_overdue = started_at.elapsed() >= WARN_AFTER;
            if is_overdue && this.state.lock().warnings.admit().is_some() {
                logging::warn!(actor = %this.path, problem, "messages are waiting for their actor");
            }

            sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
        }
    }

    async fn look_up(&self) -> Result<(), String> {
        let name = match &self.state.lock().location {
            Location::Remote(name, _) => name.clone(),
            _ => return Err("no node is known to run it".to_owned()),
        };

        let found = name.resolve::<M>(&self.node).await;
        let Resolved { peer, actor } = found.map_err(|error| error.to_string())?;

        // The senders cannot ask for this themselves, because they do not hold the remote
        // reference.
        let actor = actor.reliable();
        let mut found = Some(Resolved { peer, actor });
        if let Location::Remote(current, resolved) = &mut self.state.lock().location
            && *current == name
        {
            // The previous result is dropped after the lock is released.
            std::mem::swap(resolved, &mut found);
        }

        Ok(())
    }

    /// Ends the search if there is an actor or no waiting sender. Returns whether it did.
    fn end_search(&self) -> bool {
        let mut state = self.state.lock();
        if state.actor().is_none() && !state.waiters.is_empty() {
            return false;
        }

        state.search = None;
        let wakers = state.wakers();
        drop(state);

        wakers.into_iter().for_each(Waker::wake);
        true
    }

    /// Passes `envelope` to `send`, and makes the sender wait if the actor has just stopped.
    fn send(
        &self,
        envelope: Envelope<M>,
        send: impl FnOnce(Envelope<M>) -> Result<(), Undelivered<M>>,
    ) -> Result<(), Undelivered<M>> {
        // Otherwise the result would depend on where the actor is at the moment.
        if envelope.message.is_local() {
            logging::error!(
                target = %self.path, message_type = M::NAME,
                "cannot send a local message to an actor that can move; use `Context::myself`"
            );
            let reason = RefusalReason::Unprocessable;
            return Err(Refused { envelope, reason }.into());
        }

        let mut result = send(envelope);
        if let Err(Undelivered::Refused(Refused { reason, .. })) = &mut result
            && *reason == RefusalReason::Stopped
            && !self.is_stopped()
        {
            *reason = MUST_WAIT;
        }

        result
    }

    /// Sends `envelope` to the current actor with `push`.
    fn push_with(
        &self,
        envelope: Envelope<M>,
        push: impl FnOnce(&dyn Deliver<M>, Envelope<M>) -> Result<(), Undelivered<M>>,
    ) -> Result<(), Undelivered<M>> {
        let actor = self.actor_or_search(&mut self.state.lock());
        self.send(envelope, |envelope| match actor {
            Ok(actor) => push(&*actor, envelope),
            Err(reason) => Err(Refused { envelope, reason }.into()),
        })
    }

    fn notify(&self, watcher: Watcher) {
        (watcher.callback)(Terminated {
            id: self.id,
            path: self.path.clone(),
            reason: StopReason::Stopped,
        });
    }
}

impl<M: RemoteMessage> Deliver<M> for Shared<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.push_with(envelope, |actor, envelope| actor.push(envelope))
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.push_with(envelope, |actor, envelope| actor.push_cooperative(envelope))
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        if *reservation == Reservation::Granted {
            return Poll::Ready(Ok(()));
        }

        // The waiter is registered under the same lock, so that it misses no change of the actor.
        let waker = cx.waker().clone();
        let mut state = self.state.lock();
        let id = if let Reservation::Waiting(id) = *reservation {
            id
        } else {
            state.last_waiter += 1;
            state.last_waiter
        };
        let previous = state.waiters.insert(id, Waiter { waker, slot: None });
        let actor = self.actor_or_search(&mut state);
        drop(state);
        *reservation = Reservation::Waiting(id);

        let actor = match actor {
            Ok(actor) => actor,
            Err(MUST_WAIT) => return Poll::Pending,
            Err(reason) => {
                self.release(reservation);
                return Poll::Ready(Err(reason));
            }
        };

        let mut slot = match previous.and_then(|waiter| waiter.slot) {
            Some(slot) if Arc::ptr_eq(&slot.actor, &actor) => slot,
            _ => Slot {
                actor,
                reservation: Reservation::AlwaysWait,
            },
        };

        match slot.actor.poll_reserve(&mut slot.reservation, cx) {
            Poll::Ready(Ok(())) => {
                self.release(reservation);
                self.state.lock().granted.push(slot);
                *reservation = Reservation::Granted;
                Poll::Ready(Ok(()))
            }
            // The actor has stopped, which the next poll finds too.
            Poll::Ready(Err(_)) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Pending => {
                if let Some(waiter) = self.state.lock().waiters.get_mut(&id) {
                    waiter.slot = Some(slot);
                }
                Poll::Pending
            }
        }
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        if *reservation != Reservation::Granted {
            self.release(reservation);
            return self.push(envelope);
        }

        *reservation = Reservation::Idle;
        let slot = self.state.lock().granted.pop();
        let mut slot = slot.expect("each granted reservation has a slot");
        self.send(envelope, |envelope| {
            slot.actor.push_reserved(&mut slot.reservation, envelope)
        })
    }

    fn release(&self, reservation: &mut Reservation) {
        // The bindings make a slot outlive the lock, because its release can wake another sender.
        match take(reservation) {
            Reservation::Waiting(id) => {
                let _waiter = self.state.lock().waiters.remove(&id);
            }
            Reservation::Granted => {
                let _slot = self.state.lock().granted.pop();
            }
            Reservation::Idle | Reservation::AlwaysWait => {}
        }
    }
}

impl<M: RemoteMessage> AnyActor for Shared<M> {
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
        self.node.shared.system.environment()
    }

    fn stop(self: Arc<Self>) {
        let actor = self.state.lock().actor();
        if let Some(actor) = actor {
            actor.stop();
        }
    }

    fn kill(self: Arc<Self>) {
        let actor = self.state.lock().actor();
        if let Some(actor) = actor {
            actor.kill();
        }
    }

    fn restart(self: Arc<Self>) {
        let actor = self.state.lock().actor();
        if let Some(actor) = actor {
            actor.restart();
        }
    }

    fn is_stopped(&self) -> bool {
        self.state.lock().is_closed()
    }

    fn is_reachable(&self) -> bool {
        self.state.lock().actor().is_some()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    fn utilization(&self) -> f64 {
        let actor = self.state.lock().actor();
        actor.map_or(1.0, |actor| actor.utilization())
    }

    fn watch(&self, watcher: Watcher) {
        let mut state = self.state.lock();
        if state.is_closed() {
            drop(state);
            self.notify(watcher);
            return;
        }

        let replaced = state.watchers.insert(watcher.id, watcher);
        drop(state);
        drop(replaced);
    }

    fn unwatch(&self, watcher: WatcherId) {
        let _removed = self.state.lock().watchers.remove(&watcher);
    }

    fn watch_needs_strong_ref(&self) -> bool {
        true
    }
}
