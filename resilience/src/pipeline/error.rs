//! [`Rejected`] and [`CallError`]: the errors of a call through a pipeline.

use std::any::Any;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use super::name::PipelineName;
use crate::adaptive::LimitExceeded;
use crate::breaker::BreakerState;
use crate::bulkhead;
use crate::call_effect::Outcome;
use crate::retry::GiveUpReason;
use crate::shed::ShedReason;
use crate::throttle::Throttled;

/// The error for a call that a policy rejected or timed out, as opposed to an error from the
/// service.
///
/// If the policy rejected a retry, [`source`](Error::source) returns the timeout of the previous
/// attempt, or that attempt's error after [`CallError::flatten`]. Comparisons ignore the source.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Rejected {
    pub(super) pipeline: PipelineName,
    /// The policy that rejected the call, and the cause.
    pub reason: RejectReason,
    /// The delay after which the policy that rejected the call may admit it, if known.
    pub retry_after: Option<Duration>,
    /// The number of attempts started before the rejection, including any whose request could not
    /// be sent.
    pub attempts: u32,
    /// The time that was left until the caller's [deadline](crate::Deadline) at the rejection, if
    /// there is one.
    pub remaining: Option<Duration>,
    /// Why the pipeline's retry policy made no further attempt, if it was asked for one.
    pub give_up_reason: Option<GiveUpReason>,
    pub(crate) outcome: Outcome,
    /// The failure of the attempt before a rejected retry. It is behind a thin pointer, to keep
    /// `Rejected` small.
    pub(super) source: Option<Arc<Box<dyn Error + Send + Sync>>>,
}

/// The reason that a policy rejected a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
// With a one-byte tag the payload is copied from unaligned addresses, which made rejections 25%
// slower.
#[repr(u64)]
pub enum RejectReason {
    /// The circuit breaker was open, or half-open with no trial permit available.
    Breaker(BreakerState),
    /// The bulkhead did not grant a permit.
    Bulkhead(bulkhead::AcquireError),
    /// The rate limit was exceeded, and no permit would have become available in time.
    RateLimit,
    /// The call's cost exceeds the capacity of the rate limit, so a retry cannot succeed.
    InsufficientCapacity {
        /// The cost of the rejected call, in rate limit permits.
        cost: u32,
        /// The rate limit capacity that the cost exceeds: `burst` for a token bucket, `permits` for
        /// a sliding window.
        limit: u32,
    },
    /// The load shedder rejected the call because of overload.
    LoadShed(ShedReason),
    /// The throttle rejected the call because too few recent calls succeeded.
    Throttle(Throttled),
    /// The adaptive concurrency limit was reached.
    Adaptive(LimitExceeded),
    /// A [`KeyedPipeline`](super::KeyedPipeline) had no room for the call's key, because the other
    /// keys were in use. Get the key's pipeline again later, or raise the capacity.
    TooManyKeys {
        /// The number of keys that the keyed pipeline can hold.
        capacity: usize,
    },
    /// The timeout of the whole call expired.
    Timeout(Duration),
    /// The attempt timeout expired.
    AttemptTimeout(Duration),
    /// The service sent neither its response nor the next item of a stream within the idle timeout.
    IdleTimeout(Duration),
    /// Fault injection failed the attempt with the given outcome.
    #[cfg(feature = "chaos")]
    Chaos(Outcome),
    /// The caller's deadline expired before the attempt could start.
    DeadlineExceeded,
    /// The tokio runtime shut down before an attempt of
    /// [`call_blocking`](super::Pipeline::call_blocking) could start.
    RuntimeShutdown,
    /// The service refused a repeat of the request, as with HTTP's 409 or 412, perhaps only because
    /// an earlier attempt has taken effect.
    RepeatRefused,
}

impl RejectReason {
    /// Returns the name of the policy that rejected the call, such as `"circuit_breaker"`.
    #[must_use]
    pub const fn policy(self) -> &'static str {
        match self {
            Self::Breaker(_) => "circuit_breaker",
            Self::Bulkhead(_) => "bulkhead",
            Self::RateLimit | Self::InsufficientCapacity { .. } => "rate_limit",
            Self::LoadShed(_) => "load_shed",
            Self::Throttle(_) => "throttle",
            Self::Adaptive(_) => "adaptive_concurrency",
            Self::TooManyKeys { .. } => "keyed_pipeline",
            Self::Timeout(_) => "timeout",
            Self::AttemptTimeout(_) => "attempt_timeout",
            Self::IdleTimeout(_) => "idle_timeout",
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => "chaos",
            Self::DeadlineExceeded => "deadline",
            Self::RuntimeShutdown => "runtime",
            Self::RepeatRefused => "retry",
        }
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Breaker(state) => write!(f, "circuit breaker is {state}"),
            Self::Bulkhead(rejected) => write!(f, "{rejected}"),
            Self::RateLimit => f.write_str("rate limit exceeded"),
            Self::InsufficientCapacity { cost, limit } => {
                write!(
                    f,
                    "call costs {cost} permits, but the rate limit capacity is {limit}"
                )
            }
            Self::LoadShed(reason) => write!(f, "{reason}"),
            Self::Throttle(throttled) => write!(f, "{throttled}"),
            Self::Adaptive(exceeded) => write!(f, "{exceeded}"),
            Self::TooManyKeys { capacity } => write!(
                f,
                "no room for another key among {capacity} keys in use; raise the capacity"
            ),
            Self::Timeout(timeout) => write!(f, "call timed out after {timeout:?}"),
            Self::AttemptTimeout(timeout) => write!(f, "attempt timed out after {timeout:?}"),
            Self::IdleTimeout(timeout) => write!(f, "service sent nothing for {timeout:?}"),
            #[cfg(feature = "chaos")]
            Self::Chaos(outcome) => write!(f, "injected fault with outcome {outcome}"),
            Self::DeadlineExceeded => {
                f.write_str("caller's deadline expired before the attempt started")
            }
            Self::RuntimeShutdown => {
                f.write_str("tokio runtime shut down before the blocking attempt started")
            }
            Self::RepeatRefused => {
                f.write_str("service refused a repeat, so an earlier attempt may have taken effect")
            }
        }
    }
}

impl Rejected {
    /// Returns the name of the pipeline that rejected the call or timed it out. It is empty if the
    /// policy was used without a pipeline.
    #[must_use]
    pub fn pipeline(&self) -> &str {
        &self.pipeline
    }

    /// Returns whether the service may have executed the call: [`Outcome::Unknown`] if any attempt
    /// had an unknown outcome, and [`Outcome::Refused`] otherwise. An attempt that timed out has an
    /// unknown outcome, unless it was never sent or was rolled back.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Makes `last_error`, the second field of [`CallError::Rejected`], the source of this
    /// rejection. If it is `None`, the source is unchanged.
    #[must_use]
    pub fn with_source(
        mut self,
        last_error: Option<impl Into<Box<dyn Error + Send + Sync>>>,
    ) -> Self {
        if let Some(last_error) = last_error {
            self.source = Some(Arc::new(last_error.into()));
        }
        self
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pipeline() {
            "" => write!(f, "call failed: {}", self.reason)?,
            name => write!(f, "call through pipeline {name:?} failed: {}", self.reason)?,
        }

        if self.attempts > 0 {
            write!(f, " (attempts: {})", self.attempts)?;
        }

        if let Some(delay) = self.retry_after {
            write!(f, "; retry after {delay:?}")?;
        }

        write_give_up_reason(f, self.give_up_reason)
    }
}

/// Ends an error's message with the reason why the call was not retried.
fn write_give_up_reason(f: &mut fmt::Formatter<'_>, reason: Option<GiveUpReason>) -> fmt::Result {
    let explanation = match reason {
        // The message already names the rejection.
        None | Some(GiveUpReason::RejectedByPipeline) => return Ok(()),
        Some(GiveUpReason::NotRetryable) => "it may have had an effect, and is not idempotent",
        Some(GiveUpReason::RetryAfterTooLong) => "the service's delay exceeds `max_retry_after`",
        Some(GiveUpReason::AttemptsExhausted) => "`max_attempts` is reached",
        Some(GiveUpReason::MaxElapsedExceeded) => "`max_elapsed` is reached",
        Some(GiveUpReason::DeadlineTooNear) => "its timeout or deadline leaves no time",
        Some(GiveUpReason::BudgetExhausted) => "the pipeline's retry budget is used up",
    };
    write!(f, "; no further attempt, because {explanation}")
}

impl Error for Rejected {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&**self.source.as_deref()?)
    }
}

impl PartialEq for Rejected {
    fn eq(&self, other: &Self) -> bool {
        self.pipeline == other.pipeline
            && self.reason == other.reason
            && self.retry_after == other.retry_after
            && self.attempts == other.attempts
            && self.remaining == other.remaining
            && self.give_up_reason == other.give_up_reason
            && self.outcome == other.outcome
    }
}

impl Eq for Rejected {}

/// The error of a call through a pipeline.
///
/// If `E` implements [`Error`], so does this type, and the chain of sources is preserved.
/// `anyhow::Error` and `Box<dyn Error + Send + Sync>` do not implement it. For those, use
/// [`flatten`](Self::flatten) before `?`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError<E> {
    /// The last attempt failed. Holds that attempt's error, the outcome of the call, and its
    /// [`give_up_reason`](Self::give_up_reason). The message is that of the error, followed by the
    /// reason. The source is that of the error.
    Inner(E, Outcome, Option<GiveUpReason>),
    /// A policy rejected the call, or a timeout expired.
    ///
    /// If that happened between attempts, the second field holds the last attempt's error, which is
    /// also the source. It is `None` if no attempt had returned an error. It is also `None` if a
    /// timeout canceled a running attempt, because an error is dropped when the next attempt
    /// starts, to release any connection that it holds.
    // The box keeps this type under 128 bytes, the size at which Clippy warns about its callers.
    Rejected(Rejected, Option<Box<E>>),
}

impl<E> CallError<E> {
    /// Returns whether the service executed the call, refused it, or may have executed it.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Inner(_, outcome, _) => *outcome,
            Self::Rejected(rejected, _) => rejected.outcome(),
        }
    }

    /// Returns why the retry policy made no further attempt. Returns `None` if it was not asked for
    /// one: the pipeline has no retry, the error is not a failure, or the request cannot be copied.
    ///
    /// The reason is also in this error's message. It is likewise reported by the error of a
    /// guarded call, a [flattened](Self::flatten) `anyhow::Error`, an error of reqwest middleware,
    /// and the source of a gRPC status. A `reqwest::Error` or a flattened `Box<dyn Error>` is
    /// returned as it is, so that `is_timeout` and downcasts still work. Its reason is then only in
    /// the pipeline's [events](super::Pipeline::subscribe).
    #[must_use]
    pub const fn give_up_reason(&self) -> Option<GiveUpReason> {
        match self {
            Self::Inner(_, _, reason) => *reason,
            Self::Rejected(rejected, _) => rejected.give_up_reason,
        }
    }

    /// Returns the error with which the call failed, or `None` if a policy ended the call.
    #[must_use]
    pub const fn inner(&self) -> Option<&E> {
        match self {
            Self::Inner(error, ..) => Some(error),
            Self::Rejected(..) => None,
        }
    }

    /// Returns the rejection, if a policy rejected the call or a timeout expired.
    #[must_use]
    pub const fn rejected(&self) -> Option<&Rejected> {
        match self {
            Self::Inner(..) => None,
            Self::Rejected(rejected, _) => Some(rejected),
        }
    }

    /// Converts this error to the inner error type, such as `anyhow::Error` or
    /// `Box<dyn Error + Send + Sync>`. A plain `Box<dyn Error>` cannot be converted, because the
    /// source of a [`Rejected`] must be `Send` and `Sync`.
    ///
    /// A rejection is converted with `From<Rejected>`, with the last attempt's error as its source.
    /// An `anyhow::Error` gets the [`give_up_reason`](Self::give_up_reason) as its context. Any
    /// other inner error is returned as it is.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::pipeline::CallError;
    ///
    /// async fn fetch_stock() -> anyhow::Result<u32> {
    ///     Ok(7)
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// let shop = Pipeline::builder("shop").build()?;
    /// let stock = shop.call(fetch_stock).await.map_err(CallError::flatten)?;
    /// assert_eq!(stock, 7);
    /// # Ok(())
    /// # }
    /// ```
    pub fn flatten(self) -> E
    where
        E: From<Rejected> + Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        match self {
            Self::Inner(mut error, _, reason) => {
                if let Some(error) = (&mut error as &mut dyn Any).downcast_mut() {
                    add_give_up_reason(error, reason);
                }
                error
            }
            Self::Rejected(rejected, last_error) => rejected
                .with_source(last_error.map(|error| box_error(*error)))
                .into(),
        }
    }

    /// Creates the error for `rejected`, and moves the last attempt's failure into it from
    /// `previous`, the error that caused the pending retry.
    #[cold]
    pub(super) fn rejected_retry(mut rejected: Rejected, previous: Self) -> Self {
        let (mut previous, last_error) = match previous {
            Self::Inner(error, ..) => return Self::Rejected(rejected, Some(Box::new(error))),
            Self::Rejected(previous, last_error) => (previous, last_error),
        };

        // Taking the source keeps the chain short, however many retries are rejected.
        rejected.source = previous.source.take();
        if previous.reason.classification().is_failure() {
            rejected.source = Some(Arc::new(previous.into()));
        }

        Self::Rejected(rejected, last_error)
    }
}

impl<E> CallError<E> {
    /// Passes the fields of the variant to its closure. Unlike a `match` in another Greenroom
    /// crate, a call of this stops compiling when a variant is added.
    #[doc(hidden)]
    pub fn fold<T>(
        self,
        on_inner: impl FnOnce(E, Outcome) -> T,
        on_rejected: impl FnOnce(Rejected, Option<E>) -> T,
    ) -> T {
        match self {
            Self::Inner(error, outcome, _) => on_inner(error, outcome),
            Self::Rejected(rejected, last_error) => {
                on_rejected(rejected, last_error.map(|error| *error))
            }
        }
    }
}

/// Gives `error` the message of a [`CallError`] as its context, if there is a `reason`. It still
/// downcasts to the same types.
fn add_give_up_reason(error: &mut anyhow::Error, reason: Option<GiveUpReason>) {
    if reason.is_some() {
        let message = CallError::Inner(&*error, Outcome::Unknown, reason).to_string();
        let cause = mem::replace(error, anyhow::Error::msg(""));
        *error = cause.context(message);
    }
}

/// Boxes `error`. An `anyhow::Error` is unwrapped first, because its `Into` conversion would hide
/// the error inside it from downcasts.
fn box_error(
    error: impl Into<Box<dyn Error + Send + Sync>> + 'static,
) -> Box<dyn Error + Send + Sync> {
    // The `Option` allows the error to be moved out through `dyn Any`.
    let mut error = Some(error);
    let as_anyhow = (&mut error as &mut dyn Any).downcast_mut::<Option<anyhow::Error>>();
    match as_anyhow.and_then(Option::take) {
        Some(error) => error.reallocate_into_boxed_dyn_error_without_backtrace(),
        None => error.expect("only an `anyhow::Error` is taken").into(),
    }
}

impl<E> From<Rejected> for CallError<E> {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected, None)
    }
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inner(error, _, reason) => {
                error.fmt(f)?;
                write_give_up_reason(f, *reason)
            }
            Self::Rejected(rejected, _) => rejected.fmt(f),
        }
    }
}

impl<E: Error + 'static> Error for CallError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Inner(error, ..) => error.source(),
            Self::Rejected(_, Some(last_error)) => Some(&**last_error),
            Self::Rejected(rejected, None) => rejected.source(),
        }
    }
}
