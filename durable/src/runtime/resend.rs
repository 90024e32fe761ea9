//! [`Target`]: sends a request to an entity again and again, until it is answered.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use greenroom::codec::CodecError;
use greenroom_protocols::host::Retry;
use greenroom_resilience::deadline::Deadline;
use smol_str::SmolStr;
use tokio::time::{Instant, sleep};

use super::EntityRuntime;
use super::gate::{Demand, NO_ANSWER, Pass};
use crate::admission::End;
use crate::error::CommandError;
use crate::router::Unanswered;
use crate::wire::{DEFAULT_TIMEOUT, Refusal, Request, Response};

const RESEND_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(2)..=Duration::from_millis(200);

/// For how long the first request of a step may stay in a mailbox. It could have been lost, so it
/// is then sent again, with twice the time.
const MAILBOX_TIMEOUT: Duration = Duration::from_secs(60);

/// How a call waits for an entity that is busy.
#[derive(Clone, Copy)]
pub(crate) enum Waiting {
    /// Each attempt must be admitted first.
    Admitted(Demand),
    /// It is sent at once. This is for work that has been accepted, and for operators.
    InMailbox,
    /// Likewise, but its timeout does not expire while the entity's node and store work. This is
    /// for the step of a saga, which must be able to finish.
    Unlimited,
}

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

/// The attempts of one call.
struct Attempts<'a> {
    runtime: &'a EntityRuntime,
    entity_type: &'a str,
    key: &'a SmolStr,
    /// `None` if the call needs no admission.
    pass: Option<Pass<'a>>,
    /// Set if its waiting is [unlimited](Waiting::Unlimited).
    mailbox_timeout: Option<Duration>,
    started_at: Instant,
    timeout: Duration,
    next: Attempt,
    /// Whether any attempt may have taken effect.
    was_unknown: bool,
    /// Why the latest one has no reply.
    cause: Option<String>,
}

impl Target {
    /// Sends requests until one is answered or the time is up. They need no admission.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        entity_type: &str,
        timeout: Duration,
        request: impl FnMut(&EntityRuntime, Attempt, Response<T>) -> Request,
    ) -> impl Future<Output = Result<T, CommandError>> {
        self.call_with(Waiting::InMailbox, entity_type, timeout, request)
    }

    pub(crate) async fn call_with<T: Send + 'static>(
        &self,
        waiting: Waiting,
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
        let mut attempts = Attempts {
            runtime,
            entity_type,
            key,
            pass: match waiting {
                Waiting::Admitted(demand) => Some(Pass::new(runtime, key, demand, timeout)),
                Waiting::InMailbox | Waiting::Unlimited => None,
            },
            mailbox_timeout: matches!(waiting, Waiting::Unlimited).then_some(MAILBOX_TIMEOUT),
            started_at: Instant::now(),
            timeout,
            next: Attempt {
                remaining: timeout,
                epoch: 0,
                replaces_outdated: false,
            },
            was_unknown: false,
            cause: None,
        };

        let mut retry = Retry::new(RESEND_DELAYS, runtime.system());
        while !attempts.next.remaining.is_zero() {
            if attempts.admit().await? {
                let unanswered = match attempts.send(&mut request).await {
                    Ok(reply) => return Ok(reply),
                    Err(unanswered) => unanswered,
                };

                let is_outdated = matches!(unanswered.refusal, Refusal::Outdated(_));
                attempts.on_unanswered(unanswered)?;
                if is_outdated {
                    continue;
                }
            }

            sleep(retry.next_delay().min(attempts.next.remaining)).await;
            attempts.read_clock();
        }
        Err(attempts.into_error())
    }
}

impl Attempts<'_> {
    fn read_clock(&mut self) {
        self.next.remaining = self.timeout.saturating_sub(self.started_at.elapsed());
    }

    /// Waits for the admission of the next attempt, and returns whether it may be sent now.
    async fn admit(&mut self) -> Result<bool, CommandError> {
        let Some(pass) = &mut self.pass else {
            return Ok(true);
        };

        let admitted = match pass.arrive(self.next.remaining) {
            // No time has passed, so the clock need not be read.
            Ok(None) => return Ok(true),
            Ok(Some(woken)) => pass.wait(woken, self.next.remaining).await,
            Err(error) => Err(error),
        };

        self.read_clock();
        match admitted {
            Ok(()) if !self.next.remaining.is_zero() => return Ok(true),
            Ok(()) => _ = self.cause.get_or_insert_with(|| NO_ANSWER.to_owned()),
            // The caller must not be told that the command had no effect.
            Err(CommandError::Overloaded { reason, .. }) if self.was_unknown => {
                self.cause = Some(reason);
            }
            // An earlier attempt knows more about the outage.
            Err(CommandError::Unavailable(reason)) => _ = self.cause.get_or_insert(reason),
            Err(error) => return Err(error),
        }
        Ok(false)
    }

    async fn send<T: Send + 'static>(
        &mut self,
        request: &mut impl FnMut(&EntityRuntime, Attempt, Response<T>) -> Request,
    ) -> Result<T, Unanswered> {
        let Self {
            runtime,
            entity_type,
            key,
            next,
            ..
        } = self;

        let remaining = next.remaining;
        let limit = self
            .mailbox_timeout
            .map_or(remaining, |limit| limit.max(remaining));
        let attempt = runtime.router().ask(entity_type, key, limit, |reply| {
            let known = runtime.sharding().last_epoch(entity_type, key);
            next.epoch = next.epoch.max(known.unwrap_or(0));

            let attempt = *next;
            next.replaces_outdated = false;
            request(runtime, attempt, reply)
        });
        if let Some(mailbox_timeout) = &mut self.mailbox_timeout {
            let probe = || runtime.probe(entity_type, key);
            let (result, was_busy) = Box::pin(wait_while_busy(attempt, remaining, probe)).await;
            if was_busy {
                self.started_at = Instant::now();
                *mailbox_timeout = mailbox_timeout.saturating_mul(2);
            }
            return result;
        }

        let result = attempt.await;

        if let (Some(pass), Ok(_)) = (&mut self.pass, &result) {
            pass.release(End::Answered);
        }
        result
    }

    /// Fails unless the request should be sent again.
    fn on_unanswered(&mut self, unanswered: Unanswered) -> Result<(), CommandError> {
        let Unanswered {
            refusal,
            is_unknown,
        } = unanswered;
        self.was_unknown |= is_unknown;
        self.read_clock();
        if let Some(pass) = &mut self.pass {
            let has_timed_out = self.next.remaining.is_zero();
            pass.release(if has_timed_out {
                End::Abandoned
            } else {
                |_| End::Failed
            });
        }

        match refusal {
            Refusal::Outdated(current) => {
                self.next.epoch = current;
                self.next.replaces_outdated = true;
                return Ok(());
            }
            Refusal::Unavailable(_) => {}
            // The caller must not be told that the command had no effect, unless it will repeat it.
            Refusal::Overloaded(_) | Refusal::Backlogged(..)
                if self.was_unknown && self.mailbox_timeout.is_none() => {}
            Refusal::Failed(text) if is_unknown => return Err(CommandError::Unknown(text)),
            refusal => return Err(refusal.into()),
        }

        // An attempt that merely ran out of time says less than the one before it.
        if self.cause.is_none() || !self.next.remaining.is_zero() {
            self.cause = Some(refusal.text().to_owned());
        }
        Ok(())
    }

    /// Returns the error of a call whose time is up.
    fn into_error(self) -> CommandError {
        let no_time = || "the timeout is zero or the deadline has passed".to_owned();
        let cause = self.cause.unwrap_or_else(no_time);
        if self.was_unknown {
            CommandError::Unknown(cause)
        } else {
            CommandError::Unavailable(cause)
        }
    }
}

/// Awaits `attempt` for `patience`, and then for as long as `probe` succeeds. Also returns whether
/// it has succeeded, so that the entity was only busy.
async fn wait_while_busy<T, Probe: Future<Output = bool>>(
    attempt: impl Future<Output = Result<T, Unanswered>>,
    patience: Duration,
    probe: impl Fn() -> Probe,
) -> (Result<T, Unanswered>, bool) {
    let mut attempt = pin!(attempt);
    let mut was_busy = false;
    let outage = async {
        sleep(patience).await;
        while probe().await {
            was_busy = true;
            sleep(DEFAULT_TIMEOUT).await;
        }
    };

    tokio::select! {
        biased;
        result = &mut attempt => (result, was_busy),
        () = outage => {
            let refusal = Refusal::Unavailable("its node or its store does not answer".to_owned());
            (Err(Unanswered::unknown(refusal)), false)
        }
    }
}
