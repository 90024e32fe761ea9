//! [`AnyInstance`]: an entity and its state without their types, so the runtime compiles once.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom::codec::{self, CodecError, Stored};
use tracing::Span;

use super::context::{EntityContext, Scope};
use super::definition::{DurableEntity, EncodedOutcome, NoEvents, Output};
use crate::attempt::{AttemptFuture, Task, TaskKind};
use crate::capability::Capability;
use crate::runtime::registered::{CommandCodec, MigrateReply};
use crate::sagas::sagas_not_started;
use crate::shard::feed::FeedKind;
use crate::store::task_records::Source;

/// Creates the instance for the text of a key, with the default state.
pub(crate) type Factory = dyn Fn(&str) -> Result<Box<dyn AnyInstance>, CodecError> + Send + Sync;

/// Returns whether a command, which is the second argument, [repeats](codec::is_repeat) a stored
/// one.
pub(crate) type IsRepeat = fn(&[u8], &[u8]) -> Result<bool, CodecError>;

/// Returns the [canonical](codec::canonical) form of a command.
pub(crate) type CanonicalCommand = fn(&[u8]) -> Result<Vec<u8>, CodecError>;

/// The functions of an entity type that its host needs. They run user code and can panic.
pub(crate) struct EntityType {
    pub(crate) factory: Box<Factory>,
    pub(crate) is_repeat: IsRepeat,
    pub(crate) canonical_command: CanonicalCommand,
    pub(crate) commands: CommandCodec,
    pub(crate) task_kinds: Vec<TaskKind>,
    pub(crate) asked_types: Vec<AskedType>,
    pub(crate) capabilities: BTreeSet<Capability>,
    /// See [`DurableEntity::KEEPS_MARKS`].
    pub(crate) keeps_marks: bool,
    pub(crate) feed_kind: FeedKind,
}

pub(super) type Handler<'a> = BoxFuture<'a, Result<Output, Failure>>;

/// Except for `scope` and `has_events`, the methods run user code and can panic.
pub(crate) trait AnyInstance: Send {
    fn scope(&mut self) -> &mut Scope;

    fn has_events(&self) -> bool;

    /// Breaks with the version of `state` if that has no migration.
    fn restore(&mut self, state: &[u8]) -> Result<ControlFlow<u32>, CodecError>;

    fn replay(&mut self, event: &[u8]) -> Result<(), CodecError>;

    /// Encodes the state. A state without events is replaced by its decoded form, so that it is the
    /// same after a restart.
    fn encode_state(&mut self) -> Result<Vec<u8>, CodecError>;

    /// Decodes the `command` of a task, and returns an attempt of it.
    fn attempt(self: Box<Self>, command: &[u8], task: Task) -> Result<AttemptFuture, CodecError>;

    /// Decodes `command`, records its name in `span`, and returns that name and its handler.
    fn handle(
        &mut self,
        command: &[u8],
        span: &Span,
    ) -> Result<(&'static str, Handler<'_>), CodecError>;
}

struct Instance<E: DurableEntity> {
    entity: E,
    context: EntityContext<E>,
}

pub(crate) fn erase<E: DurableEntity>(
    factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
) -> EntityType {
    let factory: Box<Factory> = Box::new(move |key| {
        let context = EntityContext {
            key: codec::decode_key(key)?,
            state: E::State::default(),
            scope: Scope::default(),
        };
        let entity = factory(&context.key);
        Ok(Box::new(Instance { entity, context }))
    });
    let is_repeat =
        |stored: &[u8], command: &[u8]| codec::is_repeat(stored, command, &decode_command::<E>);

    EntityType {
        factory,
        is_repeat,
        asked_types: E::asked_types(),
        canonical_command: |command| codec::canonical(&decode_command::<E>(command)?),
        commands: CommandCodec {
            handler_name: |command| Some(E::describe(&decode_command::<E>(command).ok()?)),
            migrate_reply: migrate_reply::<E>,
        },
        task_kinds: E::task_kinds(),
        capabilities: capabilities(E::HANDLERS, &E::task_kinds()),
        keeps_marks: E::KEEPS_MARKS,
        feed_kind: feed_kind::<E>(),
    }
}

pub(crate) fn feed_kind<E: DurableEntity>() -> FeedKind {
    if TypeId::of::<E::Event>() == TypeId::of::<NoEvents>() {
        FeedKind::States
    } else {
        FeedKind::Events
    }
}

fn capabilities(handlers: &[&str], tasks: &[TaskKind]) -> BTreeSet<Capability> {
    let handlers = handlers
        .iter()
        .map(|name| Capability::Handler((*name).to_owned()));
    let tasks = tasks
        .iter()
        .map(|task| Capability::Task(task.name.to_owned()));
    handlers.chain(tasks).collect()
}

fn decode_command<E: DurableEntity>(record: &[u8]) -> Result<E::Command, CodecError> {
    codec::decode(record, E::COMMAND_VERSION, E::migrate_command)
}

/// Returns the version of `state` if `error` only says that it has no migration, and otherwise
/// `error`.
pub(crate) fn unmigrated(state: &[u8], error: CodecError) -> Result<u32, CodecError> {
    let stored = Stored::parse(state)?;
    if stored.is_unsupported(&error) {
        Ok(stored.version())
    } else {
        Err(error)
    }
}

pub(crate) fn migrate_reply<E: DurableEntity>(
    command: &[u8],
    reply: Bytes,
) -> Result<Bytes, CodecError> {
    let stored = Stored::parse(&reply)?;
    if stored.version() == E::REPLY_VERSION {
        return Ok(reply);
    }

    if command.is_empty() {
        return Err(CodecError::new(
            "the reply has another version, and was too large to be stored with the command that \
             its migration needs; run the release that wrote it",
        ));
    }

    let migrated = E::migrate_reply(&decode_command::<E>(command)?, stored);
    let migrated = migrated.map_err(|error| error.in_record("the reply"))?;
    Ok(migrated.map_or(reply, Bytes::from))
}

impl<E: DurableEntity> AnyInstance for Instance<E> {
    fn scope(&mut self) -> &mut Scope {
        &mut self.context.scope
    }

    fn has_events(&self) -> bool {
        feed_kind::<E>() == FeedKind::Events
    }

    fn restore(&mut self, state: &[u8]) -> Result<ControlFlow<u32>, CodecError> {
        match codec::decode(state, E::STATE_VERSION, E::migrate_state) {
            Ok(state) => self.context.state = state,
            Err(error) => return unmigrated(state, error).map(ControlFlow::Break),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn replay(&mut self, event: &[u8]) -> Result<(), CodecError> {
        let event = codec::decode(event, E::EVENT_VERSION, E::migrate_event)?;
        E::apply(&mut self.context.state, &event);
        Ok(())
    }

    fn encode_state(&mut self) -> Result<Vec<u8>, CodecError> {
        let (record, decoded) = codec::round_trip(E::STATE_VERSION, &self.context.state)?;
        if !self.has_events() {
            self.context.state = decoded;
        }
        Ok(record)
    }

    fn attempt(self: Box<Self>, command: &[u8], task: Task) -> Result<AttemptFuture, CodecError> {
        let attempt = E::attempt_task(self.entity, decode_command::<E>(command)?, task);
        attempt.ok_or_else(|| CodecError::new("its method is no longer a `#[task]`"))
    }

    fn handle(
        &mut self,
        command: &[u8],
        span: &Span,
    ) -> Result<(&'static str, Handler<'_>), CodecError> {
        let mut command = decode_command::<E>(command)?;
        if let Some(outcome) = self.context.scope.encoded_outcome()? {
            let has_argument = E::set_outcome(&mut command, outcome)?;
            if !has_argument {
                return Err(CodecError::new(
                    "the handler no longer has an argument for its outcome",
                ));
            }
        }

        let name = E::describe(&command);
        if !span.is_none() {
            name_span(span, E::NAME, name);
        }

        let handler: Handler<'_> = Box::pin(self.entity.dispatch(command, &mut self.context));
        Ok((name, handler))
    }
}

impl Scope {
    /// Returns the outcome of the current command, after its migration.
    fn encoded_outcome(&self) -> Result<Option<EncodedOutcome>, CodecError> {
        let (Some(outcome), Some(link)) = (&self.outcome, &self.link) else {
            return Ok(None);
        };

        let runtime = &link.host.runtime;
        let migrate = |record| match &outcome.source {
            Source::Saga(name) => {
                let sagas = runtime.router().sagas(name);
                let sagas = sagas.ok_or_else(|| CodecError::new(sagas_not_started(name)))?;
                sagas.migrate_result(record)
            }
            // This process has just encoded the result of a task.
            Source::Task(_) | Source::Message => Ok(record),
        };

        let result = match outcome.result.clone() {
            Ok(value) => Ok(runtime.read_result(value, &migrate)?),
            Err(error) => Err(error),
        };
        Ok(Some(EncodedOutcome {
            result,
            is_flattened: outcome.is_flattened,
        }))
    }
}

/// `tracing-opentelemetry` 0.34 ignores a name that is recorded after the span has been entered.
fn name_span(span: &Span, entity_type: &str, variant: &str) {
    span.record("variant", variant);
    span.record("otel.name", format!("{entity_type} {variant}"));
}

/// An entity type whose replies another type receives as outcomes.
#[derive(Debug, Clone, Copy)]
pub struct AskedType {
    pub(crate) name: &'static str,
    pub(crate) migrate_reply: MigrateReply,
}

impl AskedType {
    /// Returns the type `T`.
    #[must_use]
    pub const fn of<T: DurableEntity>() -> Self {
        Self {
            name: T::NAME,
            migrate_reply: migrate_reply::<T>,
        }
    }
}
