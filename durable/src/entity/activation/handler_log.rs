//! The `TRACE` events for each command of an entity. Sagas log their steps with the same target.
//!
//! # Design
//!
//! The report of a failed simulation is built from these events, by their target and the names of
//! their fields. They have no arguments, replies or errors of handlers, which can be personal data.

use std::time::Duration;

use bytes::Bytes;
use greenroom_resilience::logging;

use super::handler::Origin;
use crate::engine::Counter;
use crate::entity::definition::Output;
use crate::entity::host::EntityHost;
use crate::store::records::{Body, StepOutcome};
use crate::store::task_records::StoredOutcome;
use crate::wire::{Command, Refusal, TARGET};

/// How a command has reached its entity.
#[derive(Clone, Copy)]
enum CommandKind<'a> {
    Call { request_id: Option<&'a str> },
    Outcome,
    Message,
    Timer,
}

impl<'a> CommandKind<'a> {
    const fn name(self) -> &'static str {
        match self {
            Self::Call { .. } => "call",
            Self::Outcome => "outcome",
            Self::Message => "message",
            Self::Timer => "timer",
        }
    }

    const fn request_id(self) -> Option<&'a str> {
        match self {
            Self::Call { request_id } => request_id,
            Self::Outcome | Self::Message | Self::Timer => None,
        }
    }
}

impl EntityHost {
    /// Logs a command whose handler has run. Its commit is not durable yet.
    pub(crate) fn log_execution(
        &self,
        key: &str,
        command: &[u8],
        origin: Origin<'_>,
        is_rejected: bool,
        result: &Result<Output, Refusal>,
    ) {
        let outcome = match (result, origin) {
            _ if is_rejected => "returns an Err",
            (Ok(_), Origin::Call { .. }) => "replies",
            (Ok(_), _) => "is handled",
            (Err(Refusal::Failed(_)), _) => "fails",
            (Err(_), _) => "is not committed",
        };
        let kind = match origin {
            Origin::Call { request_id, .. } => CommandKind::Call { request_id },
            Origin::Step { .. } => CommandKind::Call { request_id: None },
            Origin::Message { body, .. } if body.outcome.is_some() => CommandKind::Outcome,
            Origin::Message { .. } => CommandKind::Message,
            Origin::Timer { .. } => CommandKind::Timer,
        };

        self.log_command(key, command, kind, outcome);
    }

    /// Logs a call if the search for its `stored` reply has kept its handler from running.
    pub(crate) fn log_lookup(
        &self,
        key: &str,
        command: &Command,
        stored: &Result<Option<Bytes>, Refusal>,
    ) {
        let outcome = match stored {
            Ok(None) => return,
            Ok(Some(_)) => "is answered as a repeat",
            Err(Refusal::Conflict) => "conflicts with another command",
            Err(_) => "is refused",
        };

        let request_id = command.request_id();
        let kind = CommandKind::Call { request_id };
        self.log_command(key, &command.payload, kind, outcome);
    }

    /// Logs a request of a saga that the outcome of its step has kept from running a handler.
    pub(crate) fn log_skipped_step(&self, key: &str, command: &[u8], outcome: &StepOutcome) {
        let outcome = match outcome {
            StepOutcome::Done(_) => "is skipped, because its step is done",
            StepOutcome::Refused(_) => "is skipped, because its step is refused",
            StepOutcome::Cancelled => "is skipped, because its step is cancelled",
            StepOutcome::Skipped => "is skipped, because the entity was deleted",
        };

        let kind = CommandKind::Call { request_id: None };
        self.log_command(key, command, kind, outcome);
    }

    pub(crate) fn log_repeated_message(&self, key: &str, command: &[u8]) {
        self.log_command(key, command, CommandKind::Message, "is skipped as a repeat");
    }

    /// Logs a message or an outcome that is not handled, because the entity `key` has been deleted
    /// since it has started the work. Each is logged, because nothing else learns of its effect.
    pub(crate) fn log_outlived(&self, key: &str, body: &Body) {
        let outcome = body.outcome.as_deref();
        let task = outcome.and_then(StoredOutcome::task);

        logging::warn!(
            entity_type = &**self.name(),
            key,
            handler = self.registered.handler_name(&body.payload),
            task = task.map(|task| &*task.name),
            idempotency_key = task.map(|task| &*task.idempotency_key),
            "skipped a handler, because its entity was deleted after it had started the work"
        );
    }

    /// Counts and logs a `handler` that was cancelled at `limit`, which is the value of `setting`.
    pub(super) fn on_handler_timeout(&self, handler: &'static str, limit: Duration, setting: &str) {
        let timeout = Counter::HandlerTimeout(handler);
        self.engine.update(|engine| engine.count(timeout));

        if let Some(suppressed) = self.engine.admit_warning("handler timeout") {
            let entity_type = &**self.name();
            logging::warn!(
                entity_type,
                handler,
                ?limit,
                suppressed,
                "cancelled a handler that blocks its entity; give what it awaits a timeout, or \
                 raise `{setting}`"
            );
        }
    }

    fn log_command(&self, key: &str, command: &[u8], kind: CommandKind<'_>, outcome: &str) {
        logging::trace!(
            target: TARGET,
            entity_type = &**self.name(),
            key,
            kind = kind.name(),
            handler = self.registered.handler_name(command),
            request_id = kind.request_id(),
            outcome,
            "an entity has received a command"
        );
    }
}
