//! [`EntityContext`]: the state of an entity, and the changes that one command makes.

pub(crate) mod causes;
pub(crate) mod starts;
mod task_changes;
#[cfg(feature = "testkit")]
mod testkit;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::SystemTime;

use greenroom::Failure;
use greenroom::codec::{self, CodecError};
use greenroom::trace::TraceParent;
use greenroom_protocols::internal::cluster_id_of;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::activation::pending_tasks::PendingTasks;
use super::definition::{CommandTarget, DurableEntity, NoEvents};
use super::host::EntityHost;
use super::keys::key_text;
use crate::error::CommandError;
use crate::handle::OwnedShard;
use crate::sagas::{check_id, check_size, max_value_size, sagas_not_started};
use crate::schedule::{Schedule, Tick};
use crate::shard::state::{AwaitedWrite, Ownership};
use crate::store::records::{Address, Body, Destination, Position, Timer};
use crate::store::task_records::StoredOutcome;
use crate::wall_time::WallTime;
use causes::HashedCommand;
use task_changes::TaskChanges;

/// The longest name of a timer or a task, which has room for a UUID and a prefix.
pub(super) const MAX_NAME_LEN: usize = 128;

/// The encoded events of a command, which usually has one.
pub(crate) type Events = SmallVec<Vec<u8>, 1>;

/// The state of a durable entity, and the changes that the current command makes.
///
/// The methods only record changes. When the handler returns, all of them are stored in one atomic
/// commit, or none if it returns an `Err` or panics. If a change is invalid, for example because
/// an event cannot be encoded, the command fails in the same way, and its caller gets the reason.
pub struct EntityContext<E: DurableEntity> {
    pub(crate) key: E::Key,
    pub(crate) state: E::State,
    pub(crate) scope: Scope,
}

/// What connects a running handler to the shard of its entity.
pub(crate) struct HostLink {
    pub(crate) host: Arc<EntityHost>,
    pub(crate) ownership: Ownership,
    /// The write with the entity's last commit.
    pub(crate) last_write: AwaitedWrite,
}

/// The part of a context that does not depend on the entity's type.
#[derive(Default)]
pub(crate) struct Scope {
    /// `None` in a unit test.
    pub(crate) link: Option<HostLink>,
    pub(crate) now: WallTime,
    pub(crate) tick: Option<Box<Tick>>,
    /// The committed timers.
    pub(crate) timers: BTreeMap<String, Position>,
    /// The committed tasks.
    pub(super) pending_tasks: PendingTasks,
    /// Set while the handler of an outcome runs.
    pub(super) outcome: Option<Box<StoredOutcome>>,
    /// Shared, so that the arguments of a message can borrow from the state.
    pub(crate) changes: Mutex<Changes>,
}

#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) events: Events,
    /// Whether the state in memory may differ from the committed one.
    pub(crate) is_dirty: bool,
    /// Whether the entity is deleted after `events`.
    pub(crate) is_deleted: bool,
    pub(crate) messages: Vec<NewMessage>,
    /// The timers that are set or cancelled, in order and each once.
    pub(crate) timers: Vec<(String, Option<NewTimer>)>,
    pub(super) task_changes: Option<Box<TaskChanges>>,
    pub(crate) error: Option<Failure>,
    /// Whether the error is that this node lacks a component, which it may be about to start.
    pub(crate) lacks_component: bool,
}

/// A message or the start of a saga that is not committed yet.
pub(crate) struct NewMessage {
    pub(crate) to: Address,
    pub(crate) body: Body,
    /// That of its [`HashedCommand`]. The start of a saga has none.
    pub(crate) hash: Option<[u64; 2]>,
}

/// A timer that is not committed yet.
pub(crate) struct NewTimer {
    pub(crate) body: Body,
    /// The time of its first tick, if its schedule names that instead of a delay.
    pub(crate) fixed_time: Option<WallTime>,
}

impl Scope {
    /// Records the deletion of the entity, with its timers.
    pub(super) fn delete(&mut self) {
        let changes = self.changes.get_mut();
        let cancellations = self.timers.keys().map(|name| (name.clone(), None));
        changes.timers = cancellations.collect();
        changes.is_dirty = true;
        changes.is_deleted = true;
    }

    /// Returns the schema version that the inputs of the sagas `name` have in this release.
    pub(super) fn saga_version(&self, name: &str) -> Option<u32> {
        let Some(HostLink { host, .. }) = &self.link else {
            return Some(1);
        };

        let version = host
            .runtime
            .router()
            .sagas(name)
            .map(|sagas| sagas.input_version());
        if version.is_none() {
            self.changes.lock().lack(sagas_not_started(name));
        }
        version
    }

    /// Fails the command unless this node can read the replies of the entities `name`.
    pub(super) fn require_type(&self, name: &str) {
        if let Some(HostLink { host, .. }) = &self.link
            && let Err(error) = host.runtime.reply_migration(name)
        {
            self.changes.lock().lack(error.to_string());
        }
    }

    pub(super) fn start_saga(&self, name: &str, id: &str, input: Result<Vec<u8>, CodecError>) {
        const INPUT: &str = "the input of a saga";

        let store = self.link.as_ref().map(|link| link.host.runtime.store());
        let limit = store.map_or(usize::MAX, |store| max_value_size(store.max_write_size()));

        let body = || {
            let input = input.map_err(|error| error.in_record(INPUT))?;
            check_id(id)?;
            check_size(INPUT, input.len(), limit)?;
            Ok::<_, CodecError>(Body::message(input.into()))
        };
        let to = Address {
            destination: Destination::Sagas(name.into()),
            key: id.into(),
        };

        let mut changes = self.changes.lock();
        match body() {
            Ok(body) => changes.messages.push(NewMessage {
                to,
                body,
                hash: None,
            }),
            Err(error) => changes.fail(error),
        }
    }
}

impl Changes {
    /// Returns whether they have a new task, message, timer or saga.
    pub(crate) fn starts_work(&self) -> bool {
        let mut tasks = self.task_changes.iter();
        let starts_task = tasks.any(|tasks| !tasks.started.is_empty());
        let sets_timer = self.timers.iter().any(|(_, timer)| timer.is_some());

        starts_task || sets_timer || !self.messages.is_empty()
    }

    pub(crate) fn set_timer(&mut self, name: &str, timer: Option<NewTimer>) {
        self.timers.retain(|(other, _)| other != name);
        self.timers.push((name.to_owned(), timer));
    }

    /// Makes `cause` that of the messages, timers and tasks that have none.
    pub(crate) fn set_cause(&mut self, cause: TraceParent) {
        let messages = self.messages.iter_mut().map(|message| &mut message.body);
        let timers = self.timers.iter_mut().flat_map(|(_, timer)| timer);
        for body in messages.chain(timers.map(|timer| &mut timer.body)) {
            body.cause.get_or_insert_with(|| Box::new(cause));
        }

        if let Some(tasks) = &mut self.task_changes {
            for task in &mut tasks.started {
                task.cause = Some(cause);
            }
        }
    }

    /// Notes a change of the state.
    fn touch(&mut self) {
        self.is_dirty = true;
        if self.is_deleted {
            self.fail(Failure::message(
                "a command cannot change the state after `delete`",
            ));
        }
    }

    /// Fails the command because this node lacks a component.
    fn lack(&mut self, error: String) {
        // Only the first error of a command is kept.
        self.lacks_component |= self.error.is_none();
        self.fail(Failure::message(error));
    }

    pub(super) fn fail(&mut self, error: impl Into<Failure>) {
        self.error.get_or_insert_with(|| error.into());
    }
}

impl<E: DurableEntity> EntityContext<E> {
    /// Returns the key of the entity.
    pub const fn key(&self) -> &E::Key {
        &self.key
    }

    /// Returns the state, including the changes of this command.
    ///
    /// Earlier commands may not be durable yet. The reply waits for them, but call
    /// [`flush`](Self::flush) before revealing the state in any other way.
    pub const fn state(&self) -> &E::State {
        &self.state
    }

    /// Returns the time at which the command started, by the wall clock of the system.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        SystemTime::from(self.scope.now)
    }

    /// Adds `event` to the commit, applies it, and returns the new state.
    ///
    /// The event is applied in its decoded form, so the state is the same after a restart. For
    /// example, a field with `#[serde(skip)]` has its default.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "an event is built for this call"
    )]
    pub fn persist(&mut self, event: E::Event) -> &E::State {
        let changes = self.scope.changes.get_mut();
        match codec::round_trip(E::EVENT_VERSION, &event) {
            Ok((record, event)) => {
                changes.touch();
                changes.events.push(record);
                E::apply(&mut self.state, &event);
            }
            Err(error) => changes.fail(error.in_record("an event")),
        }
        &self.state
    }

    /// Deletes the entity with its events and timers. Its next command finds the default state.
    /// This command can still send messages and start tasks, but fails if it then changes the state
    /// or sets a timer.
    ///
    /// The entity's tasks, messages and sagas continue, including those of this command. To stop a
    /// task, [cancel](Self::cancel_task) it. None of them brings it back: a message to the entity
    /// itself and a step of such a saga are logged as warnings instead of being handled. An outcome
    /// is parked for an operator to read and discard, unless its task was cancelled before it ran.
    /// A command from anyone else finds a new entity.
    ///
    /// Such a step counts as refused, or as done with the result `()` if it is retriable. A step
    /// that the entity has done before its deletion cannot be compensated, so the saga gets stuck
    /// there and is reported.
    ///
    /// See `docs/entities/entities.md#deletion`.
    ///
    /// The feed of the projections keeps the key and the time of each commit until the event
    /// retention has passed, or forever without one. The commands and replies of request IDs, and
    /// the records of messages and saga steps, stay until they expire. Other replies stay for up to
    /// 30 s after their calls have ended. The [trace](crate::Call::request_id) of a request that
    /// has started work stays for 400 more days, and has only a hash of its ID and command.
    ///
    /// One record remains, so that the numbers of the key's events never repeat. It has the bytes
    /// of the key and about 20 more, plus the store's overhead for a record.
    pub fn delete(&mut self) {
        self.scope.delete();
        self.state = E::State::default();
    }

    /// Adds a message for the entity `key` of type `T` to the commit. Call the method of the
    /// recipient's handler on the result: `ctx.send::<Account>(&to).deposit(5)`.
    ///
    /// See `docs/entities/entities.md#messages`.
    ///
    /// To recognize a repeat, a recipient keeps one small record for each sender. It is removed one
    /// or two [retention periods](crate::DurableConfig::request_retention) after the last
    /// message, provided that the sender no longer has that.
    pub fn send<T: DurableEntity>(
        &self,
        key: &(impl ToOwned<Owned = T::Key> + ?Sized),
    ) -> Outgoing<'_, T> {
        self.send_to_type(T::NAME, &key.to_owned())
    }

    /// Like [`send`](Self::send), for a type that was started under another name.
    pub(crate) fn send_to_type<T: DurableEntity>(
        &self,
        name: &str,
        key: &T::Key,
    ) -> Outgoing<'_, T> {
        Outgoing::message(&self.scope.changes, name, key)
    }

    /// Returns the ID that rises with each restore of the cluster.
    pub(crate) fn cluster_id(&self) -> u8 {
        let link = self.scope.link.as_ref();
        link.map_or(0, |link| cluster_id_of(link.ownership.owner.epoch))
    }

    /// Sets the timer `name`, which has 1 to 128 bytes, and replaces an earlier one. Call the
    /// method of the handler on the result: `ctx.set_timer("idle", when).expire()`.
    ///
    /// See `docs/entities/entities.md#timers`.
    pub fn set_timer(&self, name: impl fmt::Display, schedule: Schedule) -> Outgoing<'_, E> {
        let name = name.to_string();
        let target = || {
            if !(1..=MAX_NAME_LEN).contains(&name.len()) {
                return Err(Failure::message(format!(
                    "the name of a timer must have 1 to {MAX_NAME_LEN} bytes, but has {}",
                    name.len()
                )));
            }

            let fixed_time = schedule.fixed_time();
            let timer = Box::new(Timer {
                name,
                scheduled: WallTime::from(schedule.first_tick(self.now())?),
                repeat: schedule.repeat,
            });
            Ok(OutgoingTarget::Timer { timer, fixed_time })
        };

        Outgoing::new(&self.scope.changes, target())
    }

    /// Cancels the timer `name`, and returns whether it was set. It does not fire afterward.
    pub fn cancel_timer(&mut self, name: impl fmt::Display) -> bool {
        let name = name.to_string();
        let was_set = self.has_timer(&name);
        if was_set {
            self.scope.changes.get_mut().set_timer(&name, None);
        }
        was_set
    }

    /// Returns whether the timer `name` is set.
    pub fn has_timer(&self, name: impl fmt::Display) -> bool {
        let name = name.to_string();
        let changes = self.scope.changes.lock();

        match changes.timers.iter().find(|(other, _)| *other == name) {
            Some((_, timer)) => timer.is_some(),
            None => self.scope.timers.contains_key(name.as_str()),
        }
    }

    /// Returns the tick, if a timer has caused this command.
    pub fn tick(&self) -> Option<&Tick> {
        self.scope.tick.as_deref()
    }

    /// Waits until the commits of all earlier commands are durable. Call it before an effect
    /// outside the commit that depends on the state, such as a request to another service.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable, or another node has taken over the entity.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the writes continue.
    pub async fn flush(&self) -> Result<(), CommandError> {
        let Some(link) = &self.scope.link else {
            return Ok(());
        };

        let shard = OwnedShard::new(&link.host.engine, link.ownership);
        Ok(shard.flush(link.last_write).await?)
    }
}

impl<E: DurableEntity<Event = NoEvents>> EntityContext<E> {
    /// Returns the state of an entity without events, to change it. The commit stores all of it,
    /// unless the same is stored already. So a new entity exists from then on, even if its state
    /// equals the default.
    pub fn state_mut(&mut self) -> &mut E::State {
        self.scope.changes.get_mut().touch();
        &mut self.state
    }
}

/// A message or a timer for an entity of type `E` that lacks only its command. Call the method of
/// one of the entity's handlers on it. The handler's reply is not returned.
#[must_use = "nothing is sent until the method of a handler is called"]
pub struct Outgoing<'a, E> {
    changes: &'a Mutex<Changes>,
    target: Result<OutgoingTarget, Failure>,
    entity: PhantomData<fn(E)>,
}

enum OutgoingTarget {
    Entity(Address),
    Timer {
        timer: Box<Timer>,
        fixed_time: Option<WallTime>,
    },
}

impl<'a, E: DurableEntity> Outgoing<'a, E> {
    /// Creates a message to the entity `key`, which is added to `changes`.
    pub(crate) fn message(changes: &'a Mutex<Changes>, name: &str, key: &E::Key) -> Self {
        let address = |key| Address {
            destination: Destination::Entities(name.into()),
            key: Arc::from(key),
        };
        let key = key_text(key).map_err(|error| error.in_record("the key of a recipient"));
        let target = key.map(|key| OutgoingTarget::Entity(address(key)));
        Self::new(changes, target.map_err(Failure::from))
    }

    const fn new(changes: &'a Mutex<Changes>, target: Result<OutgoingTarget, Failure>) -> Self {
        Self {
            changes,
            target,
            entity: PhantomData,
        }
    }
}

impl Changes {
    fn record(
        &mut self,
        target: Result<OutgoingTarget, Failure>,
        command: Result<HashedCommand, CodecError>,
    ) {
        match (target, command) {
            (Ok(OutgoingTarget::Entity(to)), Ok(command)) => {
                let body = Body::message(command.payload);
                let hash = Some(command.hash);
                self.messages.push(NewMessage { to, body, hash });
            }
            (Ok(OutgoingTarget::Timer { .. }), _) if self.is_deleted => {
                self.fail(Failure::message(
                    "a command cannot set a timer after `delete`",
                ));
            }
            (Ok(OutgoingTarget::Timer { timer, fixed_time }), Ok(command)) => {
                let name = timer.name.clone();
                let body = Body {
                    timer: Some(timer),
                    ..Body::message(command.payload)
                };
                self.set_timer(&name, Some(NewTimer { body, fixed_time }));
            }
            (Err(error), _) => self.fail(error),
            (_, Err(error)) => self.fail(error.in_record("a message or a timer")),
        }
    }
}

impl<E: DurableEntity> CommandTarget<E> for Outgoing<'_, E> {
    type Call<R> = ();

    fn call_command<R>(self, command: E::Command) {
        let command = HashedCommand::new::<E>(&command);
        self.changes.lock().record(self.target, command);
    }
}

impl<E: DurableEntity> fmt::Debug for EntityContext<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EntityContext({}/{})", E::NAME, self.key)
    }
}

impl<E> fmt::Debug for Outgoing<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").finish_non_exhaustive()
    }
}
