//! How an [`Attempt`] calls the handler of its step, with a timeout, a span and a guard for panics.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::Abortable;
use futures::{FutureExt, TryFutureExt};
use greenroom::System;
use greenroom::panic::catch_panic;
use greenroom_resilience::logging;
use tokio::time::timeout;
use tracing::Span;
use tracing::field::Empty;

use super::events::{Attempt, AttemptId, Attempted, Handler};
use crate::saga::input::AnyInput;
use crate::saga::step_context::attempt_timed_out;
use crate::saga::{AnyDefinition, StepContext, StepError};
use crate::wire::TARGET;

impl Handler {
    const fn name(self) -> &'static str {
        match self {
            Self::Execute => "execute",
            Self::Resolve => "resolve",
            Self::Compensate => "compensate",
        }
    }
}

impl Attempt {
    /// Makes the attempt for one of the sagas `name`. Returns `None` if it is interrupted.
    pub(super) async fn run(self, system: &System, name: &str) -> Option<Attempted> {
        let span = self.span(system, name);
        let id = self.id;
        let call = call(&self.definition, &id, self.context, &span);
        let result = Abortable::new(call, self.stop).await.ok()?;

        let outcome = match &result {
            Ok(_) => "succeeds",
            Err(error) if error.is_refusal() => "is refused",
            Err(_) => "has an unknown outcome",
        };
        if let Err(error) = &result {
            span.record(
                "otel.status_description",
                logging::escaped(format_args!("{error}")),
            );
        }
        drop(span);

        logging::trace!(
            target: TARGET,
            sagas = name,
            saga = &*id.saga,
            step = self.definition.graph.name_of(id.step),
            action = id.handler.name(),
            outcome,
            "an attempt of a saga step has ended"
        );

        let writes = self.writes;
        Some(Attempted { id, result, writes })
    }

    fn span(&self, system: &System, sagas: &str) -> Span {
        let tracer = system.tracer();
        if !tracer.is_enabled() {
            return Span::none();
        }

        let saga = &*self.id.saga;
        let step = self.definition.graph.name_of(self.id.step);
        let action = self.id.handler.name();
        let name = format!("{sagas} {action} {step}");
        let span = logging::info_span!(
            parent: None, "step",
            sagas, saga, step, action, otel.name = name, otel.status_description = Empty
        );

        tracer.set_parent(&span, self.started_by);
        tracer.add_link(&span, self.continued_by);
        span
    }
}

/// Calls a handler, and turns its panic or its timeout into an unknown outcome.
async fn call(
    definition: &AnyDefinition,
    id: &AttemptId,
    mut context: StepContext<AnyInput>,
    span: &Span,
) -> Result<Bytes, StepError> {
    let handlers = &definition.steps[id.step];
    let mut limit = definition.step_configs[id.step].attempt_timeout;
    if handlers.is_on_entity() {
        context.attempt_timeout = std::mem::replace(&mut limit, Duration::MAX);
    }

    let mut call = match id.handler {
        Handler::Execute => (handlers.execute)(context),
        Handler::Resolve => (handlers.resolve)(context),
        Handler::Compensate => (handlers.compensate)(context)
            .map_ok(|()| Bytes::new())
            .boxed(),
    };
    let call = poll_fn(|cx| {
        let polled = catch_panic(|| span.in_scope(|| call.as_mut().poll(cx)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panic.into())))
    });

    timeout(limit, call)
        .await
        .map_err(|_| attempt_timed_out(limit))
        .flatten()
}
