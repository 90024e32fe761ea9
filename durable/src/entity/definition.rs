//! [`DurableEntity`]: the trait that `#[entity]` implements, and what its code relies on.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use bytes::Bytes;
use greenroom::Failure;
use greenroom::codec::{self, CodecError, Stored};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::context::EntityContext;
use super::instance::AskedType;
use super::reply_types::ReplyTypes;
use crate::attempt::{AttemptFuture, StepError, Task, TaskError, TaskKind, TaskOutcome};
use crate::wire::shorten;

/// An entity whose state is stored. Implement it with [`entity`](macro@crate::entity).
///
/// The value of the type holds only what is not stored, such as settings and clients. It is created
/// again whenever the state is loaded, and for each attempt of a task. To override a constant or a
/// function of this trait, define it in the `#[entity]` block.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a durable entity",
    note = "put `#[entity(name = \"..\", state = ..)]` on an `impl` block of its handlers"
)]
#[doc(
    alias = "EventSourcedBehavior",
    alias = "DurableStateBehavior",
    alias = "JournaledGrain",
    alias = "virtual object"
)]
pub trait DurableEntity: Sized + Send + 'static {
    /// The name of the entity type, under which it is routed and stored. Keep it when you rename
    /// the Rust type.
    const NAME: &'static str;

    /// The schema version of the state. Raise it for an [incompatible change](codec), and when
    /// [`apply`](Self::apply) computes something else from the stored events; see
    /// [`migrate_state`](Self::migrate_state). Default: 1.
    const STATE_VERSION: u32 = 1;

    /// The schema version of events; see [`migrate_event`](Self::migrate_event). Default: 1.
    const EVENT_VERSION: u32 = 1;

    /// The schema version of commands, which are stored in messages and timers, and with request
    /// IDs; see [`migrate_command`](Self::migrate_command). Default: 1.
    const COMMAND_VERSION: u32 = 1;

    /// The schema version of replies, which are stored with request IDs and saga steps; see
    /// [`migrate_reply`](Self::migrate_reply). Default: 1.
    ///
    /// The arguments of a task are a command, and its result is a reply. A result that does not fit
    /// into one commit together with its arguments cannot be migrated, which is an error.
    const REPLY_VERSION: u32 = 1;

    /// The stored names of the `#[message]` methods.
    #[doc(hidden)]
    const HANDLERS: &'static [&'static str] = &[];

    /// Whether a deleted entity leaves a record. Without one, its revisions start again, and the
    /// work that it has started can bring it back.
    #[doc(hidden)]
    const KEEPS_MARKS: bool = true;

    /// The type of the keys. The text of a key has 1 to 1,024 bytes, and parses to an equal key.
    type Key: Display + FromStr + PartialEq + Clone + Send + Sync + 'static;

    /// The stored state. A new entity has the default value.
    type State: Default + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// The events that change the state, or [`NoEvents`] if the state is stored as a whole.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// What a projection gets in [`Change::State`](crate::Change::State): the state if the
    /// entity has no events, and otherwise a type without values.
    type ProjectedState: Send + 'static;

    /// An enum with the arguments of each handler.
    type Command: Serialize + DeserializeOwned + Send + 'static;

    /// Applies `event` to `state`. An event is a fact and cannot be rejected here, so validate a
    /// command before persisting it.
    fn apply(state: &mut Self::State, event: &Self::Event);

    /// Converts a state of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// Without a conversion, the entity replays its events, also after a rollback and when it moves
    /// to a node of the other release. It handles nothing else meanwhile. Calls can time out, but
    /// the replay continues, with one page of events in memory, and starts again if the entity
    /// moves. It runs no handler, and changes no event, timer, task or projection. Subscribers keep
    /// their position, and one that gets a state of the other version replays the history itself.
    ///
    /// # Errors
    ///
    /// Returns [`state.unsupported()`](Stored::unsupported) by default. After that error, the state
    /// is rebuilt from the events. After any other, or without a complete history, the entity
    /// cannot be loaded. See `docs/entities/events.md#rebuilding-a-state`.
    fn migrate_state(state: Stored<'_>) -> Result<Self::State, CodecError> {
        state.unsupported()
    }

    /// Converts an event of another [`EVENT_VERSION`](Self::EVENT_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The entity then cannot be loaded.
    fn migrate_event(event: Stored<'_>) -> Result<Self::Event, CodecError> {
        event.unsupported()
    }

    /// Converts a command of another [`COMMAND_VERSION`](Self::COMMAND_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. A call then fails, and a message or a timer is parked.
    fn migrate_command(command: Stored<'_>) -> Result<Self::Command, CodecError> {
        command.unsupported()
    }

    /// Converts the `reply` to `command` from another [`REPLY_VERSION`](Self::REPLY_VERSION). Each
    /// handler has its own type of reply, so this returns the new reply as a record from
    /// [`codec::encode`], or `None` if the reply of this handler has not changed.
    ///
    /// ```
    /// use greenroom::codec::{self, CodecError, Stored};
    /// use greenroom::prelude::*;
    ///
    /// struct Account;
    ///
    /// #[entity(name = "accounts", state = u64)]
    /// impl Account {
    ///     const REPLY_VERSION: u32 = 2;
    ///
    ///     fn migrate_reply(
    ///         command: &AccountCommand,
    ///         reply: Stored<'_>,
    ///     ) -> Result<Option<Vec<u8>>, CodecError> {
    ///         match (reply.version(), command) {
    ///             // It was in euros.
    ///             (1, AccountCommand::Balance {}) => {
    ///                 codec::encode(2, &(100 * reply.decode::<u64>()?)).map(Some)
    ///             }
    ///             _ => reply.unsupported(),
    ///         }
    ///     }
    ///
    ///     #[message]
    ///     fn balance(&self, ctx: &mut EntityContext<Self>) -> u64 {
    ///         *ctx.state()
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails by default. The caller then gets
    /// [`CommandError::Response`](crate::CommandError).
    fn migrate_reply(
        _command: &Self::Command,
        reply: Stored<'_>,
    ) -> Result<Option<Vec<u8>>, CodecError> {
        reply.unsupported()
    }

    /// Returns `state`, unless the entity has events.
    #[doc(hidden)]
    fn project_state(_state: Self::State) -> Option<Self::ProjectedState> {
        None
    }

    /// Returns the name of the variant of `command`.
    #[doc(hidden)]
    fn describe(command: &Self::Command) -> &'static str;

    /// Calls the handler of `command`.
    #[doc(hidden)]
    fn dispatch(
        &mut self,
        command: Self::Command,
        context: &mut EntityContext<Self>,
    ) -> impl Future<Output = Result<Output, Failure>> + Send;

    /// Adds what each handler and task returns.
    #[doc(hidden)]
    fn reply_types(_types: &mut ReplyTypes) {}

    /// Returns the types that its handlers [ask](EntityContext::ask).
    #[doc(hidden)]
    #[must_use]
    fn asked_types() -> Vec<AskedType> {
        Vec::new()
    }

    /// Returns the arguments of each `#[task]`.
    #[doc(hidden)]
    #[must_use]
    fn task_kinds() -> Vec<TaskKind> {
        Vec::new()
    }

    /// Calls the method of `command`, if that is a task.
    #[doc(hidden)]
    fn attempt_task(_entity: Self, _command: Self::Command, _task: Task) -> Option<AttemptFuture> {
        None
    }

    /// Puts `outcome` into `command`, and returns whether that has an argument for it.
    #[doc(hidden)]
    fn set_outcome(
        _command: &mut Self::Command,
        _outcome: EncodedOutcome,
    ) -> Result<bool, CodecError> {
        Ok(false)
    }
}

/// The return type of a task, even if it is an alias.
#[diagnostic::on_unimplemented(
    message = "a task must return `Result<_, StepError>`, but this one returns `{Self}`",
    note = "convert an error with `StepError::unknown` to retry, or `StepError::refused` to stop"
)]
pub trait TaskResult {
    /// The result of the task.
    type Value;

    /// Returns `self`.
    ///
    /// # Errors
    ///
    /// Fails if the attempt has.
    fn into_result(self) -> Result<Self::Value, StepError>;
}

impl<T> TaskResult for Result<T, StepError> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// An argument of a task. The trait exists for its error message.
#[diagnostic::on_unimplemented(
    message = "the arguments of a task are stored, but `{Self}` cannot be",
    label = "this needs `Serialize` and `Deserialize`",
    note = "if it is your data, derive both traits",
    note = "if it is a client, make it a field of the entity, and use it through `self`"
)]
pub trait TaskArgument {
    /// What the generated code names to require the trait.
    const CHECK: () = ();
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> TaskArgument for T {}

/// An outcome whose result is a record of the codec.
#[derive(Debug)]
pub struct EncodedOutcome {
    pub(super) result: Result<Bytes, TaskError>,
    pub(super) is_flattened: bool,
}

impl EncodedOutcome {
    /// Decodes the result.
    ///
    /// # Errors
    ///
    /// Fails if it has another type.
    pub fn decode<T: Serialize + DeserializeOwned>(self) -> Result<TaskOutcome<T>, CodecError> {
        let result = match self.result {
            Err(error) => Err(error),
            // An `Err` has become a refusal, so its type does not matter.
            Ok(record) if self.is_flattened => Stored::parse(&record)?.decode()?,
            Ok(record) => Ok(Stored::parse(&record)?.decode()?),
        };
        Ok(result.map_or_else(TaskOutcome::from, TaskOutcome::Done))
    }
}

/// The event type of an entity whose state is stored as a whole. It has no values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoEvents {}

/// Something that takes a command for the entity type `E`: an
/// [`EntityRef`](crate::EntityRef) or an [`Outgoing`](crate::Outgoing). The trait
/// of call methods that `#[entity]` generates is implemented for each.
pub trait CommandTarget<E: DurableEntity>: Sized {
    /// What a call method returns, if its handler replies with `R`.
    type Call<R>;

    /// Takes `command`, whose handler replies with `R`.
    fn call_command<R>(self, command: E::Command) -> Self::Call<R>;
}

/// The reply of a handler. The trait exists for its error message.
#[diagnostic::on_unimplemented(
    message = "the reply of a handler is stored, but `{Self}` cannot be",
    label = "this needs `Serialize` and `Deserialize`",
    note = "for an error that fails the command, spell the return type `Result<T, Failure>`",
    note = "for a value or an error that is the reply, use a type that derives both traits"
)]
pub trait HandlerReply: Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<R: Serialize + DeserializeOwned> HandlerReply for R {}

/// The encoded reply of a handler.
#[derive(Debug)]
pub struct Output {
    pub(crate) reply: Vec<u8>,
    /// The text of the error, if the reply is an `Err`.
    pub(crate) rejection: Option<String>,
}

impl Output {
    /// Encodes `reply`.
    ///
    /// # Errors
    ///
    /// Fails if the caller could not decode it.
    pub fn new<R: HandlerReply>(
        version: u32,
        reply: &R,
        rejection: Option<String>,
    ) -> Result<Self, Failure> {
        let reply = codec::encode(version, reply).map_err(|error| error.in_record("the reply"))?;
        let rejection = rejection.map(shorten);
        Ok(Self { reply, rejection })
    }
}

/// Tells whether a reply is an `Err`, even if its type is an alias. Called on `&&&&Probe(reply)`,
/// `rejection` selects the implementation with the most references that applies to the type.
#[derive(Debug)]
pub struct Probe<'a, R>(pub &'a R);

/// See [`Probe`].
pub trait DetectRejection {
    /// Returns the text of the error.
    fn rejection(&self) -> Option<String>;
}

impl<T, E: Display> DetectRejection for &&&Probe<'_, Result<T, E>> {
    fn rejection(&self) -> Option<String> {
        self.0.as_ref().err().map(ToString::to_string)
    }
}

impl<T, E: Debug> DetectRejection for &&Probe<'_, Result<T, E>> {
    fn rejection(&self) -> Option<String> {
        self.0.as_ref().err().map(|error| format!("{error:?}"))
    }
}

impl<T, E> DetectRejection for &Probe<'_, Result<T, E>> {
    fn rejection(&self) -> Option<String> {
        self.0
            .is_err()
            .then(|| std::any::type_name::<E>().to_owned())
    }
}

impl<R> DetectRejection for Probe<'_, R> {
    fn rejection(&self) -> Option<String> {
        None
    }
}
