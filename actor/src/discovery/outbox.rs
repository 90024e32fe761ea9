//! [`Outbox`]: the queue in which published messages wait for an actor on another node.
//!
//! # Design
//!
//! A remote reference refuses a message once its flow control window is used up, which says nothing
//! about the actor's mailbox: an idle actor starts with credit for 32 messages. The outbox stands
//! in for that mailbox, so a policy for slow subscribers applies only to those that are far behind.
//!
//! Like a mailbox, an actor has one for all its topics and groups, so leaving and joining again
//! does not reorder its messages. A sharded actor has one too, because it shares its shard's buffer
//! with other actors while it runs on another node.
//!
//! A message bypasses the queue while that is empty, and a task runs only while it is not.

use std::any::{Any, TypeId, type_name};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use futures::FutureExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::timeout;

use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::suppress_panic;
use crate::id::ActorPath;
use crate::mailbox::{Envelope, MailboxConfig, RefusalReason, Refused};
use crate::refs::{ActorRef, Permit, SendError, TrySendError, Undelivered, WatcherId};
use crate::signal::StopReason;
use crate::sync::Mutex;

/// The number of messages that can wait in an outbox.
const CAPACITY: usize = MailboxConfig::<()>::DEFAULT_CAPACITY;

/// An actor, and the type of its messages.
type Key = (WatcherId, TypeId);

/// The outboxes of the actors that one system publishes to.
#[derive(Default)]
struct Outboxes(Mutex<BTreeMap<Key, Weak<dyn Any + Send + Sync>>>);

/// Removes an outbox from its table when it is dropped.
struct Entry {
    outboxes: Arc<Outboxes>,
    key: Key,
}

impl Drop for Entry {
    fn drop(&mut self) {
        // Another thread may have inserted a successor already.
        let mut outboxes = self.outboxes.0.lock();
        if outboxes
            .get(&self.key)
            .is_some_and(|outbox| outbox.strong_count() == 0)
        {
            outboxes.remove(&self.key);
        }
    }
}

/// A bounded queue in front of a remote actor, which may not be known yet.
pub(crate) struct Outbox<M> {
    environment: Arc<Environment>,
    /// The recipient that dead letters name.
    path: ActorPath,
    actor: OnceLock<ActorRef<M>>,
    /// One permit for each free place. It is closed once the outbox takes no more messages.
    room: Semaphore,
    state: Mutex<State<M>>,
    entry: OnceLock<Entry>,
}

struct State<M> {
    queue: VecDeque<M>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Messages wait until the actor is known.
    Unopened,
    /// The queue is empty, and messages go straight to the actor.
    Idle,
    /// A task sends the queued messages.
    Draining,
    /// The outbox will never be opened.
    Abandoned,
}

impl<M: Send + 'static> Outbox<M> {
    /// Creates an outbox that keeps its messages until it is opened or abandoned.
    pub(crate) fn unopened(environment: &Arc<Environment>, path: ActorPath) -> Arc<Self> {
        Arc::new(Self {
            environment: Arc::clone(environment),
            path,
            actor: OnceLock::new(),
            room: Semaphore::new(CAPACITY),
            state: Mutex::new(State {
                queue: VecDeque::new(),
                phase: Phase::Unopened,
            }),
            entry: OnceLock::new(),
        })
    }

    /// Returns the open outbox of `actor`, and creates it if necessary.
    pub(super) fn of(actor: &ActorRef<M>) -> Arc<Self> {
        let environment = actor.inner().environment();
        let key = (WatcherId::new(environment, actor.id()), TypeId::of::<M>());
        let outboxes = environment.groups.of_type(Outboxes::default);

        // Nothing that takes another lock happens under that of the table.
        let new = Self::unopened(environment, actor.path());
        new.open(actor);

        let mut table = outboxes.0.lock();
        if let Some(existing) = table.get(&key).and_then(Weak::upgrade) {
            drop(table);
            return existing.downcast().expect("the key has the message type");
        }
        table.insert(key, Arc::downgrade(&new) as _);
        drop(table);

        new.entry.get_or_init(|| Entry { outboxes, key });
        new
    }

    /// Sends all messages to `actor`, and again if a connection breaks. Called at most once.
    pub(crate) fn open(self: &Arc<Self>, actor: &ActorRef<M>) {
        let reliable = actor.inner().reliable();
        let actor = reliable.map_or_else(|| actor.clone(), ActorRef::new);
        self.actor.get_or_init(|| actor);

        self.state.lock().phase = Phase::Idle;
        self.start_draining();
    }

    /// Refuses further messages. Those that are queued are still sent.
    pub(crate) fn close(&self) {
        self.room.close();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.room.is_closed()
    }

    /// Gives up an outbox that was never opened. Its messages become dead letters if there is a
    /// `loss` to report.
    pub(crate) fn abandon(&self, loss: Option<&DeadLetterReason>) {
        self.close();
        let queue = {
            let mut state = self.state.lock();
            debug_assert!(state.phase == Phase::Unopened, "the outbox was opened");
            state.phase = Phase::Abandoned;
            std::mem::take(&mut state.queue)
        };

        for message in queue {
            match loss {
                Some(reason) => self.record_lost(reason.clone(), Some(message)),
                None => suppress_panic(move || drop(message)),
            }
            self.on_dequeued();
        }
    }

    /// Sends or queues `message`, unless the queue is full.
    pub(super) fn try_send(self: &Arc<Self>, mut message: M) -> Result<(), TrySendError<M>> {
        if let Some(actor) = self.actor_if_idle() {
            match actor.try_tell(message) {
                Err(TrySendError::Full(refused)) => message = refused,
                result => return result,
            }
        }

        match self.room.try_acquire() {
            Ok(place) => self.enqueue(place, message).map_err(TrySendError::Stopped),
            Err(_) if self.is_closed() => Err(TrySendError::Stopped(message)),
            Err(_) => Err(TrySendError::Full(message)),
        }
    }

    /// Queues `message`, and waits for a place for up to the default timeout.
    pub(super) async fn send(self: &Arc<Self>, message: M) -> Result<(), SendError<M>> {
        match timeout(self.environment.default_timeout, self.room.acquire()).await {
            Ok(Ok(place)) => self.enqueue(place, message).map_err(SendError::Stopped),
            Ok(Err(_)) => Err(SendError::Stopped(message)),
            Err(_) => Err(SendError::Timeout(message)),
        }
    }

    pub(super) fn record_lost(&self, reason: DeadLetterReason, message: Option<M>) {
        let dead_letters = &self.environment.dead_letters;
        dead_letters.record(|| self.path.clone(), type_name::<M>(), reason, message);
    }

    fn actor_if_idle(&self) -> Option<&ActorRef<M>> {
        let state = self.state.lock();
        let is_idle = state.phase == Phase::Idle && state.queue.is_empty();
        self.actor.get().filter(|_| is_idle)
    }

    /// Puts `message` in `place`, or returns it if the outbox was abandoned meanwhile.
    fn enqueue(self: &Arc<Self>, place: SemaphorePermit<'_>, message: M) -> Result<(), M> {
        {
            let mut state = self.state.lock();
            if state.phase == Phase::Abandoned {
                return Err(message);
            }

            state.queue.push_back(message);
            place.forget();

            let queued = &self.environment.totals.in_outboxes;
            queued.fetch_add(1, Ordering::Relaxed);
        }

        self.start_draining();
        Ok(())
    }

    fn on_dequeued(&self) {
        let queued = &self.environment.totals.in_outboxes;
        queued.fetch_sub(1, Ordering::Release);
        self.room.add_permits(1);
    }

    /// Starts the task that sends the queued messages, if one is needed.
    fn start_draining(self: &Arc<Self>) {
        {
            let mut state = self.state.lock();
            if state.phase != Phase::Idle || state.queue.is_empty() {
                return;
            }
            state.phase = Phase::Draining;
        }

        let runtime = self.environment.runtime();
        let runtime = runtime.expect("a system with peers has a runtime");
        let task = Box::pin(Arc::clone(self).drain());
        drop(self.environment.spawner.spawn(runtime, task));
    }

    async fn drain(self: Arc<Self>) {
        let actor = self.actor.get().expect("only an open outbox is drained");
        loop {
            consume_budget().await;
            let mut permit = Permit::new(&**actor.inner());
            let reserved = permit.reserve().await;

            let message = self.state.lock().queue.pop_front();
            let envelope = Envelope::new(message.expect("the task ends with the last message"));
            let sent = match reserved {
                Ok(()) => permit.push(envelope),
                Err(reason) => Err(Refused { envelope, reason }.into()),
            };

            if let Err(Undelivered::Refused(Refused { envelope, reason })) = sent {
                self.record_lost(loss_reason(actor, reason), Some(envelope.message));
            }
            self.on_dequeued();

            // Only now may a message bypass the queue, or it could overtake the last one.
            let mut state = self.state.lock();
            if state.queue.is_empty() {
                state.queue.shrink_to_fit();
                state.phase = Phase::Idle;
                return;
            }
        }
    }
}

/// Returns why a queued message that `actor` has refused is lost.
fn loss_reason<M: Send + 'static>(actor: &ActorRef<M>, refusal: RefusalReason) -> DeadLetterReason {
    // Otherwise the reason would be missing whenever the task is due to yield.
    match unconstrained(actor.terminated()).now_or_never() {
        Some(StopReason::NodeLost) => DeadLetterReason::Unreachable,
        _ => refusal.dead_letter_reason(),
    }
}
