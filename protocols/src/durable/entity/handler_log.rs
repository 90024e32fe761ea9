//! The `TRACE` events for each command of an entity. Sagas log their steps with the same target.
//!
//! # Design
//!
//! The report of a failed simulation is built from these events, by their target and the names of
//! their fields. They have no arguments, replies or errors of handlers, which can be personal data.

use bytes::Bytes;
use greenroom::panic::catch_panic;

use super::activation::Origin;
use super::definition::Output;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::store::records::StepOutcome;
use crate::durable::wire::{Command, Refusal, TARGET};

impl<'a> Origin<'a> {
    pub(crate) fn of_call(command: &'a Command) -> Self {
        Self::Call {
            request_id: command.request_id(),
        }
    }
}

impl HostedType {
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
        let (kind, request_id) = match origin {
            Origin::Call { request_id } => ("call", request_id),
            Origin::Message { body, .. } if body.outcome.is_some() => ("outcome", None),
            Origin::Message { .. } => ("message", None),
            Origin::Timer { .. } => ("timer", None),
        };
        self.log_command(key, command, (kind, request_id), outcome);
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
        self.log_command(key, &command.payload, ("call", request_id), outcome);
    }

    /// Logs a request of a saga that the outcome of its step has kept from running a handler.
    pub(crate) fn log_skipped_step(&self, key: &str, command: &[u8], outcome: &StepOutcome) {
        let outcome = match outcome {
            StepOutcome::Done(_) => "is skipped, because its step is done",
            StepOutcome::Refused(_) => "is skipped, because its step is refused",
            StepOutcome::Cancelled => "is skipped, because its step is cancelled",
        };
        self.log_command(key, command, ("call", None), outcome);
    }

    pub(crate) fn log_repeated_message(&self, key: &str, command: &[u8]) {
        self.log_command(key, command, ("message", None), "is skipped as a repeat");
    }

    fn log_command(
        &self,
        key: &str,
        command: &[u8],
        (kind, request_id): (&str, Option<&str>),
        outcome: &str,
    ) {
        tracing::trace!(
            target: TARGET,
            entity_type = &*self.name,
            key,
            kind,
            handler = catch_panic(|| (self.entity_type.handler_name)(command)).ok().flatten(),
            request_id,
            outcome,
            "an entity has received a command"
        );
    }
}
