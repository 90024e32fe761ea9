//! How an [`Activation`] runs the handler of a command, with a timeout and without unwinding.

use std::future::{poll_fn, ready};
use std::task::Poll;
use std::time::Duration;

use greenroom::Failure;
use greenroom::panic::catch_panic;
use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::logging;
use tokio::time::timeout_at;
use tracing::Span;
use tracing::field::Empty;

use super::Activation;
use super::request_use::RequestUse;
use crate::entity::context::{HostLink, NewTimer, Scope};
use crate::entity::definition::Output;
use crate::entity::host::EntityHost;
use crate::schedule::Tick;
use crate::store::records::{Body, KeySeed, MessageId, Timer};
use crate::wire::Refusal;

/// What has caused a command.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Call {
        /// The request ID that the caller has set.
        request_id: Option<&'a str>,
        /// It is known at the latest once the handler has started work.
        request_use: Option<RequestUse>,
    },
    /// A step of a saga, or its compensation.
    Step { seed: KeySeed },
    Message {
        body: &'a Body,
        seed: KeySeed,
        /// The ID of the entity's own task or message that has led to this.
        own_work: Option<MessageId>,
        timeout: Duration,
    },
    Timer {
        timer: &'a Timer,
        body: &'a Body,
        seed: KeySeed,
        timeout: Duration,
    },
}

impl<'a> Origin<'a> {
    pub(crate) fn of_outcome(body: &'a Body, timeout: Duration) -> Self {
        Self::Message {
            body,
            seed: body.seed.unwrap_or_default(),
            own_work: body.outcome.as_ref().map(|outcome| outcome.id),
            timeout,
        }
    }

    /// Creates the span of a handler. A timer starts a new trace, because it can fire days later.
    pub(crate) fn span(self, host: &EntityHost, key: &str) -> Span {
        let tracer = host.tracer();
        let entity_type = &**host.name();
        if !tracer.is_enabled() {
            return Span::none();
        }

        let span = logging::info_span!(
            "command",
            entity_type,
            key,
            variant = Empty,
            otel.name = Empty
        );
        match self {
            Self::Call { .. } | Self::Step { .. } => {}
            Self::Message { body, .. } => tracer.set_parent(&span, body.cause.as_deref().copied()),
            Self::Timer { body, .. } => tracer.add_link(&span, body.cause.as_deref().copied()),
        }
        span
    }
}

impl Activation {
    /// Runs the handler of `command`. Its changes stay in the scope.
    pub(crate) async fn run(
        &mut self,
        link: HostLink,
        command: &[u8],
        origin: Origin<'_>,
        span: &Span,
    ) -> Result<Output, Refusal> {
        let scope = self.instance.scope();
        scope.now = link.host.engine.wall_time();
        scope.tick = None;
        if let Origin::Message { body, .. } = origin {
            scope.outcome.clone_from(&body.outcome);
        }

        let (limit, setting) = match origin {
            Origin::Call { .. } | Origin::Step { .. } => {
                (link.host.config().call_timeout, "call_timeout")
            }
            Origin::Message { timeout, .. } | Origin::Timer { timeout, .. } => {
                (timeout, "attempt_timeout")
            }
        };
        scope.link = Some(link);

        // First, so that the handler can replace or cancel the next tick.
        if let Origin::Timer {
            timer, body, seed, ..
        } = origin
        {
            begin_tick(scope, timer, body, seed)?;
        }

        let instance = &mut *self.instance;
        let (name, mut handler) = match catch_panic(move || instance.handle(command, span)) {
            Ok(Ok(handler)) => handler,
            Ok(Err(error)) => ("", Box::pin(ready(Err(error.into()))) as _),
            Err(panic) => ("", Box::pin(ready(Err(panic))) as _),
        };
        let poll = |cx: &mut std::task::Context<'_>| {
            let poll = catch_panic(|| span.in_scope(|| handler.as_mut().poll(cx)));
            poll.unwrap_or_else(|panic| Poll::Ready(Err(panic)))
        };
        let deadline = Deadline::after(limit);
        let result = timeout_at(deadline.instant(), deadline.scope(poll_fn(poll))).await;
        drop(handler);

        let scope = self.instance.scope();
        scope.outcome = None;
        if let (Err(_), Some(link)) = (&result, &scope.link) {
            link.host.on_handler_timeout(name, limit, setting);
        }

        // A panic or a cancellation may have left the fields of the entity inconsistent.
        let is_interrupted = match &result {
            Ok(handled) => handled.as_ref().is_err_and(Failure::is_panic),
            Err(_) => true,
        };
        let changes = scope.changes.get_mut();
        changes.is_dirty |= is_interrupted;

        let late = || format!("the handler of `{name}` has exceeded `{setting}` ({limit:?})");
        let is_call = matches!(origin, Origin::Call { .. } | Origin::Step { .. });
        match changes.error.take() {
            // The caller resends it, whereas a message is retried after a failure too.
            Some(error) if changes.lacks_component && is_call => {
                Err(Refusal::Unavailable(error.to_string()))
            }
            Some(error) => Err(Refusal::failed(error)),
            None => result
                .unwrap_or_else(|_| Err(Failure::message(late())))
                .map_err(Refusal::failed),
        }
    }
}

/// Sets the tick of `timer` in `scope`, and replaces the timer by its next tick, if it has one.
fn begin_tick(scope: &mut Scope, timer: &Timer, body: &Body, seed: KeySeed) -> Result<(), Refusal> {
    let (next, missed) = match &timer.repeat {
        Some(repeat) => repeat
            .advance(timer.scheduled, scope.now)
            .map_err(Refusal::failed)?,
        None => (None, 0),
    };

    let next = next.map(|scheduled| Body {
        timer: Some(Box::new(Timer {
            scheduled,
            ..timer.clone()
        })),
        cause: body.cause.clone(),
        seed: Some(seed.after_ticks(missed + 1, scheduled.since(timer.scheduled))),
        ..Body::message(body.payload.clone())
    });
    let next = next.map(|body| NewTimer {
        body,
        fixed_time: None,
    });
    scope.changes.get_mut().set_timer(&timer.name, next);

    scope.tick = Some(Box::new(Tick {
        name: timer.name.clone(),
        due: timer.scheduled.into(),
        missed,
    }));
    Ok(())
}
