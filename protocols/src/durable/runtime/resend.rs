//! [`Target`]: sends a request to an entity again and again, until it is answered.

use std::mem::take;
use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::codec::CodecError;
use greenroom_resilience::deadline::Deadline;
use smol_str::SmolStr;
use tokio::time::{Instant, sleep};

use super::EntityRuntime;
use crate::durable::error::CommandError;
use crate::durable::router::Unanswered;
use crate::durable::wire::{Refusal, Request, Response};
use crate::host::Retry;

const RESEND_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(2)..=Duration::from_millis(200);

/// An entity of any type.
#[derive(Clone)]
pub(crate) struct Target {
    /// `None` in a unit test.
    pub(crate) runtime: Option<EntityRuntime>,
    pub(crate) key: Result<SmolStr, CodecError>,
}

/// What is known when a request is sent.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    /// The time until the caller gives up.
    pub(crate) remaining: Duration,
    /// The latest epoch of the entity's shard that the caller has heard of, or 0.
    pub(crate) epoch: u64,
    /// Whether the previous attempt was refused as outdated, and so can never take effect.
    pub(crate) replaces_outdated: bool,
}

impl Target {
    /// Sends requests until one is answered or the time is up.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        entity_type: &str,
        timeout: Duration,
        mut request: impl FnMut(&EntityRuntime, Attempt, Response<T>) -> Request,
    ) -> Result<T, CommandError> {
        let key = self
            .key
            .as_ref()
            .map_err(|error| CommandError::Invalid(error.clone()))?;
        let no_runtime =
            || CommandError::Unavailable("a unit test has no other entities".to_owned());
        let runtime = self.runtime.as_ref().ok_or_else(no_runtime)?;

        let timeout =
            Deadline::current().map_or(timeout, |deadline| deadline.remaining().min(timeout));
        let started_at = Instant::now();
        let mut retry = Retry::new(RESEND_DELAYS, runtime.system());
        let mut remaining = timeout;
        let mut was_unknown = false;
        let mut cause = None;
        let mut epoch = 0;
        let mut replaces_outdated = false;

        while !remaining.is_zero() {
            let attempt = runtime.router().ask(entity_type, key, remaining, |reply| {
                epoch = epoch.max(runtime.sharding().last_epoch(entity_type, key).unwrap_or(0));
                let attempt = Attempt {
                    remaining,
                    epoch,
                    replaces_outdated: take(&mut replaces_outdated),
                };
                request(runtime, attempt, reply)
            });
            let Unanswered {
                refusal,
                is_unknown,
            } = match attempt.await {
                Ok(reply) => return Ok(reply),
                Err(unanswered) => unanswered,
            };

            was_unknown |= is_unknown;
            remaining = timeout.saturating_sub(started_at.elapsed());
            match refusal {
                Refusal::Outdated(current) => {
                    epoch = current;
                    replaces_outdated = true;
                    continue;
                }
                Refusal::Unavailable(_) => {}
                // The caller must not be told that the command had no effect.
                Refusal::Overloaded(_) | Refusal::Backlogged(..) if was_unknown => {}
                Refusal::Failed(text) if is_unknown => return Err(CommandError::Unknown(text)),
                refusal => return Err(refusal.into()),
            }

            // An attempt that merely ran out of time says less than the one before it.
            if cause.is_none() || !remaining.is_zero() {
                cause = Some(refusal.text().to_owned());
            }

            sleep(retry.next_delay().min(remaining)).await;
            remaining = timeout.saturating_sub(started_at.elapsed());
        }

        let cause =
            cause.unwrap_or_else(|| "the timeout is zero or the deadline has passed".to_owned());
        if was_unknown {
            Err(CommandError::Unknown(cause))
        } else {
            Err(CommandError::Unavailable(cause))
        }
    }
}
