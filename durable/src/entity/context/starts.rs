//! How a handler starts a task, a saga or a message that has an outcome, and names its handler.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use greenroom::codec::{self, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::causes::HashedCommand;
use super::{EntityContext, HostLink, MAX_NAME_LEN, NewMessage, Outgoing, Scope};
use crate::attempt::{Task, TaskState};
use crate::entity::definition::{CommandTarget, DurableEntity};
use crate::entity::keys::check_len;
use crate::sagas::{SagaName, max_callback_size};
use crate::store::records::{Destination, KeySeed, MessageId, Position};
use crate::store::task_records::{Callback, StoredTask, TaskSummary};

/// The longest `key` of a task, which has room for the name of a host.
const MAX_KEY_LEN: usize = 256;

/// A task of an entity of type `E` that lacks only its method. Call one of the entity's `#[task]`
/// methods on it, without its [`Task`] argument.
#[must_use = "nothing runs until the method of a task is called"]
pub struct NewTask<'a, E> {
    scope: &'a Scope,
    /// `None` if the task gets a generated one.
    name: Option<String>,
    entity: PhantomData<fn(E)>,
}

/// A message from an entity of type `E` to one of type `T` that lacks only its command. Call the
/// method of one of the recipient's handlers on it.
#[must_use = "nothing is sent until the method of a handler is called"]
pub struct Question<'a, E, T> {
    scope: &'a Scope,
    message: Outgoing<'a, T>,
    sender: PhantomData<fn(E)>,
}

/// A task, a message or a saga in the commit of an entity of type `E`, whose result has type `R`.
pub struct Started<'a, E, R> {
    scope: &'a Scope,
    /// `None` if it is invalid, which fails the command.
    work: Option<Work>,
    types: PhantomData<fn(E) -> R>,
}

/// The index of a task or a message in the changes of the command.
#[derive(Clone, Copy)]
enum Work {
    Task(usize),
    Message(usize),
}

/// The outcome of something [`Started`] that lacks only its handler. Call the method of a handler
/// on it, without its argument of type [`TaskOutcome<R>`](crate::TaskOutcome).
#[must_use = "the outcome is not delivered unless the method of a handler is called"]
pub struct Then<'a, E, R>(Started<'a, E, R>);

/// Stands for the reply `R` to a message.
#[derive(Debug)]
pub struct ReplyOf<R>(PhantomData<R>);

/// A result that the argument `TaskOutcome<T>` of a handler can take.
#[diagnostic::on_unimplemented(
    message = "this handler takes the result `{T}`, but would get `{Self}`",
    note = "give its argument `TaskOutcome<_>` that type, or name another handler"
)]
pub trait Yields<T> {
    /// Whether the result is a `Result<T, _>`, whose `Err` arrives as a refusal.
    const IS_FLATTENED: bool = false;
}

impl<T> Yields<T> for T {}

#[diagnostic::do_not_recommend]
impl<T> Yields<T> for ReplyOf<T> {}

#[diagnostic::do_not_recommend]
impl<T, E> Yields<T> for ReplyOf<Result<T, E>> {
    const IS_FLATTENED: bool = true;
}

impl Scope {
    fn start_task(
        &self,
        name: Option<String>,
        kind: &str,
        key: &str,
        command: Result<HashedCommand, CodecError>,
    ) -> Option<Work> {
        let command = || {
            if let Some(name) = &name {
                self.check_free(name)?;
            }
            if !key.is_empty() {
                check_len("key of a task", key, MAX_KEY_LEN)?;
            }
            command.map_err(|error| error.in_record("the arguments of a task"))
        };

        let command = command();
        let mut changes = self.changes.lock();
        let HashedCommand { payload, hash } = match command {
            Ok(command) => command,
            Err(error) => {
                changes.fail(error);
                return None;
            }
        };

        let tasks = changes.task_changes.get_or_insert_default();
        let index = tasks.started.len();
        if let Some(name) = &name {
            tasks.names.insert(name.as_str().into(), Some(index));
        }

        let summary = TaskSummary {
            entity: Arc::default(),
            name: name.unwrap_or_default(),
            kind: kind.into(),
            key: key.into(),
            started_at: self.now,
            attempts: 0,
            error: None,
            state: TaskState::Pending,
            position: Position::first_at(self.now),
            // The commit combines it with the cause of the command.
            seed: KeySeed {
                hash,
                earliest: self.now,
            },
        };
        tasks.started.push(StoredTask {
            summary,
            payload,
            callback: None,
            cause: None,
            refusals: 0,
            crashes: 0,
        });
        Some(Work::Task(index))
    }

    /// Fails unless a new task can have `name`.
    fn check_free(&self, name: &str) -> Result<(), CodecError> {
        check_len("name of a task", name, MAX_NAME_LEN)?;
        if self.has_task(name) {
            return Err(CodecError::new(format!(
                "the task {name:?} is still pending; start another with `run`, check `has_task` \
                 first, or cancel it with `replace_task`"
            )));
        }

        Ok(())
    }

    /// Returns the message that was just added, unless the command has failed.
    fn last_message(&self) -> Option<Work> {
        let changes = self.changes.lock();
        changes
            .error
            .is_none()
            .then(|| Work::Message(changes.messages.len() - 1))
    }

    fn set_callback(
        &self,
        work: Option<Work>,
        command: Result<Vec<u8>, CodecError>,
        is_flattened: bool,
    ) {
        let changes = &mut *self.changes.lock();
        let callback = match command {
            Ok(command) => Callback {
                command: command.into(),
                is_flattened,
                // The commit sets these.
                id: MessageId::default(),
                seed: KeySeed::default(),
            },
            Err(error) => {
                changes.fail(error.in_record("the handler of an outcome"));
                return;
            }
        };

        match (work, &mut changes.task_changes) {
            (Some(Work::Task(index)), Some(tasks)) => {
                tasks.started[index].callback = Some(callback);
            }
            (Some(Work::Message(index)), _) => {
                let size = callback.command.len();
                let NewMessage { to, body, .. } = &mut changes.messages[index];
                body.callback = Some(Box::new(callback));

                if matches!(to.destination, Destination::Sagas(_))
                    && let Some(HostLink { host, .. }) = &self.link
                    && let limit = max_callback_size(host.runtime.store().max_write_size())
                    && size > limit
                {
                    changes.fail(CodecError::new(format!(
                        "the handler of a saga's outcome gets {size} bytes of other arguments, but \
                         the limit is {limit}; keep them in the state"
                    )));
                }
            }
            _ => {}
        }
    }

    fn has_task(&self, name: &str) -> bool {
        let changes = self.changes.lock();
        let tasks = changes.task_changes.as_ref();

        match tasks.and_then(|tasks| tasks.names.get(name)) {
            Some(index) => index.is_some(),
            None => self.pending_tasks.get(name).is_some(),
        }
    }

    fn cancel_task(&mut self, name: &str) -> bool {
        let was_pending = self.has_task(name);
        if was_pending {
            let tasks = self.changes.get_mut().task_changes.get_or_insert_default();
            tasks.names.insert(name.into(), None);
        }
        was_pending
    }
}

impl<E: DurableEntity> EntityContext<E> {
    /// Adds a task to the commit. Call the method of the task on the result, and then name the
    /// handler of its outcome: `ctx.run().charge(500).then().charged()`.
    ///
    /// See `docs/entities/tasks.md`.
    ///
    /// # Concurrency limits
    ///
    /// Waiting tasks stay in the store, and use up neither attempts nor their timeout. Their keys
    /// take turns. One node grants the permits for `max_concurrent` and `max_per_key`. A crash
    /// leaks none, and the limits hold during a partition:
    ///
    /// - A node whose shard lease lapses stops polling its attempts. They continue if a renewal
    ///   shows that their shards have not moved, and their `attempt_timeout` includes the wait.
    ///   They are dropped if the shards have moved, or if no renewal arrives within
    ///   `sharding.lease_duration` after the node has noticed the lapse. The service may still be
    ///   working on their requests, and whatever an attempt has spawned keeps running meanwhile.
    /// - A node that only cannot reach the granting node finishes its attempts, keeps their
    ///   permits, and starts no task that needs one.
    /// - After the granting node has changed, no such task starts until the owners of all shards
    ///   have reported to it. So the first tasks of an entity type wait for the end of their
    ///   rollout if they have limits.
    pub fn run(&self) -> NewTask<'_, E> {
        NewTask {
            scope: &self.scope,
            name: None,
            entity: PhantomData,
        }
    }

    /// Like [`run`](Self::run), for a task that the entity can [look up](Self::has_task) or
    /// [cancel](Self::cancel_task) by its `name`, which has 1 to 128 bytes. The command fails if a
    /// task with that name is pending.
    pub fn run_named(&self, name: impl fmt::Display) -> NewTask<'_, E> {
        let name = Some(name.to_string());
        NewTask { name, ..self.run() }
    }

    /// [Cancels](Self::cancel_task) the task `name` if it is pending, and adds another with that
    /// name like [`run_named`](Self::run_named). The outcome of the new one can arrive first.
    pub fn replace_task(&mut self, name: impl fmt::Display) -> NewTask<'_, E> {
        self.cancel_task(&name);
        self.run_named(name)
    }

    /// Cancels the task `name`, and returns whether there was one. A running attempt is dropped,
    /// and the handler gets [`Cancelled`](crate::TaskError::Cancelled) in a later command.
    ///
    /// No other attempt begins. The outcome says whether one may have begun, even if that was about
    /// to return its result.
    ///
    /// The cancellations of one command must fit into its commit, each with about 400 bytes and the
    /// arguments of its handler.
    pub fn cancel_task(&mut self, name: impl fmt::Display) -> bool {
        self.scope.cancel_task(&name.to_string())
    }

    /// Returns whether the task `name` waits or runs. It does neither once it is cancelled, or
    /// while the handler of its outcome is retried or parked.
    pub fn has_task(&self, name: impl fmt::Display) -> bool {
        self.scope.has_task(&name.to_string())
    }

    /// Returns the task whose outcome this command is.
    pub fn task(&self) -> Option<&Task> {
        self.scope.outcome.as_ref()?.task()
    }

    /// Like [`send`](Self::send), for a message whose outcome returns to a handler:
    /// `ctx.ask::<Account>(&to).deposit(5).then().sent(5)`.
    ///
    /// The reply may need [`T::migrate_reply`](DurableEntity::migrate_reply), also after a restart.
    /// So `#[entity]` registers each `T` that its block names in such a call. For a call elsewhere,
    /// or in a generic function or a macro, this node must host `T` or have a client of it, or else
    /// the command fails.
    ///
    /// See `docs/entities/tasks.md#outcomes-of-asks-and-sagas`.
    pub fn ask<T: DurableEntity>(
        &self,
        key: &(impl ToOwned<Owned = T::Key> + ?Sized),
    ) -> Question<'_, E, T> {
        self.scope.require_type(T::NAME);
        Question {
            scope: &self.scope,
            message: self.send(key),
            sender: PhantomData,
        }
    }

    /// Adds the start of the saga `id` to the commit. It is delivered like a message, to the
    /// [sagas](crate::saga::Sagas) `name`. The command fails if this node has not started them, or
    /// if `id` or `input` exceeds the limits.
    ///
    /// See `docs/entities/sagas.md#limits`.
    ///
    /// The saga starts after the command has replied, and has no status until then, but a signal to
    /// it is kept. If a saga with this ID is still retained, the start is parked, whatever its
    /// input. With [`then`](Started::then), it is refused instead. See
    /// `docs/entities/sagas.md#retention`.
    pub fn start_saga<I: Serialize + DeserializeOwned, O>(
        &self,
        // Generic, so that `"typo".into()` does not compile.
        name: impl Borrow<SagaName<I, O>>,
        id: &str,
        input: &I,
    ) -> Started<'_, E, O> {
        let name = name.borrow().as_str();
        if let Some(version) = self.scope.saga_version(name) {
            let input = codec::encode(version, input);
            self.scope.start_saga(name, id, input);
        }
        Started::new(&self.scope, self.scope.last_message())
    }
}

impl<'a, E: DurableEntity> NewTask<'a, E> {
    /// It has no receiver, so that it hides no method of a task.
    #[doc(hidden)]
    pub fn start<R>(this: Self, kind: &str, key: &str, command: &E::Command) -> Started<'a, E, R> {
        let command = HashedCommand::new::<E>(command);
        let work = this.scope.start_task(this.name, kind, key, command);
        Started::new(this.scope, work)
    }
}

impl<'a, E, T: DurableEntity> CommandTarget<T> for Question<'a, E, T> {
    type Call<R> = Started<'a, E, ReplyOf<R>>;

    fn call_command<R>(self, command: T::Command) -> Self::Call<R> {
        self.message.call_command::<R>(command);
        Started::new(self.scope, self.scope.last_message())
    }
}

impl<'a, E, R> Started<'a, E, R> {
    const fn new(scope: &'a Scope, work: Option<Work>) -> Self {
        Self {
            scope,
            work,
            types: PhantomData,
        }
    }

    /// Has the outcome delivered, exactly once. Call the method of its handler on the result.
    ///
    /// See `docs/entities/tasks.md#outcomes-of-asks-and-sagas`.
    pub const fn then(self) -> Then<'a, E, R> {
        Then(self)
    }
}

impl<E: DurableEntity, R> Then<'_, E, R> {
    /// It has no receiver, so that it hides no method of a handler.
    #[doc(hidden)]
    pub fn set_handler<T>(Self(started): Self, command: &E::Command)
    where
        R: Yields<T>,
    {
        let command = codec::encode(E::COMMAND_VERSION, command);
        started
            .scope
            .set_callback(started.work, command, R::IS_FLATTENED);
    }
}

impl<E> fmt::Debug for NewTask<'_, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NewTask").field(&self.name).finish()
    }
}

impl<E, T> fmt::Debug for Question<'_, E, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Question").finish_non_exhaustive()
    }
}

impl<E, R> fmt::Debug for Started<'_, E, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Started").finish_non_exhaustive()
    }
}

impl<E, R> fmt::Debug for Then<'_, E, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Then").finish_non_exhaustive()
    }
}
