//! What an attempt of a task gets and returns, and how a task ends.

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom::{AskError, Failure};
use greenroom_resilience::pipeline::{CallError, Rejected};
use greenroom_resilience::{Backoff, Jitter, Outcome};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The refusals in a row after which a task without `max_attempts` gives up, if an earlier attempt
/// keeps them from being final. With the default backoff, that is one or two minutes.
pub(crate) const MAX_UNCONFIRMED_REFUSALS: u32 = 10;

/// An attempt of a task, which returns its encoded result.
pub type AttemptFuture = BoxFuture<'static, Result<Result<Vec<u8>, CodecError>, StepError>>;

/// A task, as its attempts and the handler of its outcome see it.
///
/// See `docs/entities/tasks.md`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias = "activity")]
#[non_exhaustive]
pub struct Task {
    /// The name that the entity has given it, or else a generated one that starts with `#`.
    pub name: String,
    /// 32 hexadecimal digits that are the same for all attempts, and that no other task has.
    ///
    /// Keys differ between entities, between the tasks of one command, and between the ticks of a
    /// timer. A request ID that is used again after its retention leads to new keys, unless it has
    /// not started work with that command for 400 more days.
    ///
    /// After a restore, a command can run a second time. `docs/cluster/backup.md` says which
    /// commands then give their work the same keys, and the keys of a saga's own steps follow the
    /// same rules. Work is recognized the second time by these parts, and so is all that it leads
    /// to:
    ///
    /// | Work | Is the same if it has the same |
    /// | --- | --- |
    /// | A task with a name | Method and name |
    /// | A task without one, or a message | Method, recipient and arguments |
    /// | A saga | ID |
    /// | A timer | Name, and time if it is set with `Schedule::at` |
    ///
    /// A call with a request ID needs less, so that its work may depend on the state and the clock.
    /// Its only task of a method, its only message to an entity and its only saga of a name are
    /// recognized whatever their arguments or ID, and its timers by their names.
    pub idempotency_key: String,
    /// The number of the attempt, from 1. One that a crash or a shutdown has interrupted counts.
    pub attempt: u32,
    /// Whether the receiver may have seen the key: an earlier attempt has an unknown outcome, or a
    /// restore may have lost the record of one.
    ///
    /// After a restore, it is set for work that the lost cluster may have got to. That is work that
    /// was due before an operator resumed the tasks, and work that follows from it so soon that the
    /// lost cluster had the time for it too. The delays of timers and the durations of successful
    /// attempts count toward that time, but retries do not. A call or a signal that arrives after
    /// the resumption is never in doubt, even if a client repeats it. Its work keeps its keys.
    pub may_be_repeat: bool,
}

impl Task {
    /// Creates the first attempt of a task, for a test that calls the task's function directly.
    #[must_use]
    pub fn new(name: &str, idempotency_key: &str) -> Self {
        Self {
            name: name.to_owned(),
            idempotency_key: idempotency_key.to_owned(),
            attempt: 1,
            may_be_repeat: false,
        }
    }
}

/// How a task, a message or a saga has ended, as the entity that has started it learns.
///
/// It is not a `Result`, because there are two ways to have no result. Only after one of them is it
/// safe to start the work again.
///
/// See `docs/entities/tasks.md#outcomes`.
///
/// # Examples
///
/// ```
/// use greenroom::durable::TaskOutcome;
///
/// fn next_action(charge: TaskOutcome<String>) -> String {
///     match charge {
///         TaskOutcome::Done(receipt) => format!("send the receipt {receipt}"),
///         TaskOutcome::Refused(_) => "ask for another card".to_owned(),
///         TaskOutcome::Unknown(_) => "look the charge up".to_owned(),
///     }
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "the work may have been refused, or may have an unknown outcome"]
pub enum TaskOutcome<T> {
    /// It has taken effect, with this result.
    Done(T),
    /// It has had no effect, and never will.
    Refused(TaskError),
    /// It may have had an effect, or may still have one. Starting it again could repeat that.
    Unknown(TaskError),
}

impl<T> From<TaskError> for TaskOutcome<T> {
    fn from(error: TaskError) -> Self {
        if error.may_have_had_effect() {
            Self::Unknown(error)
        } else {
            Self::Refused(error)
        }
    }
}

/// The reason why a task, a message or a saga has no result for the entity that has started it.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskError {
    /// It has no effect: the task or the recipient has refused, or the saga was compensated.
    #[error("refused: {0}")]
    Refused(String),
    /// The task has given up, and this is its last error. Any attempt may have had an effect. Or
    /// the saga has given up after a restore, and does not know which steps it had to undo.
    #[error("failed too often: {0}")]
    Exhausted(String),
    /// The entity or an operator has cancelled the task. For a message or a saga, an operator has
    /// discarded the parked message.
    #[error("cancelled{}", if *.may_have_run { ", but it may have run" } else { " before it ran" })]
    Cancelled {
        /// If `false`, it has had no effect.
        may_have_run: bool,
    },
    /// It has taken effect, but its result is too large, cannot be encoded, or was skipped by an
    /// operator.
    #[error("completed, but the result is lost: {0}")]
    ResultLost(String),
}

impl TaskError {
    pub(crate) const fn may_have_had_effect(&self) -> bool {
        match self {
            Self::Refused(_) => false,
            Self::Cancelled { may_have_run } => *may_have_run,
            Self::Exhausted(_) | Self::ResultLost(_) => true,
        }
    }
}

/// Whether and how a task has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TaskState {
    /// It waits or runs.
    Pending,
    /// An attempt has succeeded.
    Completed,
    /// See [`TaskError::Refused`].
    Refused,
    /// See [`TaskError::Exhausted`].
    Exhausted,
    /// See [`TaskError::Cancelled`].
    Cancelled,
    /// Its process has ended during several of its attempts, so it waits for an operator.
    Parked,
}

impl TaskState {
    pub(crate) const fn has_ended(self) -> bool {
        !matches!(self, Self::Pending | Self::Parked)
    }

    pub(crate) const fn after<T>(result: &Result<T, TaskError>) -> Self {
        match result {
            Ok(_) | Err(TaskError::ResultLost(_)) => Self::Completed,
            Err(TaskError::Refused(_)) => Self::Refused,
            Err(TaskError::Exhausted(_)) => Self::Exhausted,
            Err(TaskError::Cancelled { .. }) => Self::Cancelled,
        }
    }
}

/// The arguments of one `#[task]`.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the guide documents the arguments")]
pub struct TaskKind {
    pub name: &'static str,
    pub attempt_timeout: Duration,
    pub backoff: Backoff,
    pub max_attempts: Option<u32>,
    pub max_concurrent: Option<usize>,
    pub max_per_key: Option<usize>,
}

impl TaskKind {
    /// Returns the defaults for the method `name`.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        let delays = Duration::from_millis(200)..=Duration::from_secs(60);
        Self {
            name,
            attempt_timeout: Duration::from_secs(60),
            backoff: Backoff::exponential(delays).jitter(Jitter::Equal),
            max_attempts: None,
            max_concurrent: None,
            max_per_key: None,
        }
    }

    /// Returns whether its attempts need a permit from the limiter.
    pub(crate) const fn is_limited(&self) -> bool {
        self.max_concurrent.is_some() || self.max_per_key.is_some()
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let name = self.name;
        for (argument, is_zero) in [
            ("attempt_timeout", self.attempt_timeout.is_zero()),
            ("max_attempts", self.max_attempts == Some(0)),
            ("max_concurrent", self.max_concurrent == Some(0)),
            ("max_per_key", self.max_per_key == Some(0)),
        ] {
            if is_zero {
                return Err(format!("`{argument}` of the task `{name}` must not be 0"));
            }
        }

        let backoff = self.backoff.validate();
        backoff.map_err(|error| format!("`backoff` of the task `{name}` is invalid: {error}"))
    }
}

/// An error from one attempt of a task or of a step of a [saga](crate::saga).
///
/// See `docs/entities/tasks.md`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StepError {
    /// This attempt has had no effect, and another is pointless.
    ///
    /// That ends the task or step only if no earlier attempt may have had an effect. Otherwise it
    /// is retried, because the receiver may have answered without looking at the idempotency key,
    /// as with HTTP's 401, or may still be working on that key, as with 409.
    #[error("step refused: {0}")]
    Refused(String),
    /// The receiver has looked up the idempotency key, and no attempt with it has had or will have
    /// an effect, for example because the card is declined. That ends the task or step.
    #[error("step refused for its key: {0}")]
    ConfirmedRefusal(String),
    /// The outcome is unknown, or the failure is transient. The step is retried.
    #[error("step outcome unknown: {0}")]
    Unknown(String),
    /// Like [`Unknown`](Self::Unknown), but the receiver has asked for a pause, as with HTTP's
    /// `Retry-After`. The attempt counts toward the limit of the step or the compensation.
    #[error("step outcome unknown: {error}; retry after {delay:?}")]
    RetryAfter {
        /// The shortest time until the next attempt, up to a year. Jitter extends it by up to half,
        /// and the usual backoff is added.
        delay: Duration,
        /// Why the attempt failed.
        error: String,
    },
}

impl StepError {
    /// Returns a [`Refused`](Self::Refused) error.
    pub fn refused(reason: impl fmt::Display) -> Self {
        Self::Refused(format!("{reason:#}"))
    }

    /// Returns a [`ConfirmedRefusal`](Self::ConfirmedRefusal).
    pub fn confirmed_refusal(reason: impl fmt::Display) -> Self {
        Self::ConfirmedRefusal(format!("{reason:#}"))
    }

    /// Returns an [`Unknown`](Self::Unknown) error, as in `call.await.map_err(StepError::unknown)`.
    pub fn unknown(error: impl fmt::Display) -> Self {
        Self::Unknown(format!("{error:#}"))
    }

    /// Returns a [`RetryAfter`](Self::RetryAfter) error.
    pub fn retry_after(delay: Duration, error: impl fmt::Display) -> Self {
        let error = format!("{error:#}");
        Self::RetryAfter { delay, error }
    }

    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Refused(text) | Self::ConfirmedRefusal(text) | Self::Unknown(text) => text,
            Self::RetryAfter { error, .. } => error,
        }
    }

    pub(crate) const fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::ConfirmedRefusal(_))
    }

    /// Returns what this error means if an earlier attempt may have had an effect.
    pub(crate) fn after_unknown_attempt(self) -> Self {
        match self {
            Self::Refused(reason) => Self::Unknown(format!(
                "{reason}; an earlier attempt may have had an effect, so this is no refusal unless \
                 it is a `StepError::confirmed_refusal`"
            )),
            error => error,
        }
    }

    /// Returns the delay that the receiver has asked for, or zero.
    pub(crate) const fn requested_delay(&self) -> Duration {
        match self {
            Self::RetryAfter { delay, .. } => *delay,
            Self::Refused(_) | Self::ConfirmedRefusal(_) | Self::Unknown(_) => Duration::ZERO,
        }
    }
}

/// Treats a failed `ask` as an unknown outcome, so that the step is retried.
impl From<AskError> for StepError {
    fn from(error: AskError) -> Self {
        Self::Unknown(error.to_string())
    }
}

/// Treats any failure as an unknown outcome, so that the step is retried.
impl From<Failure> for StepError {
    fn from(failure: Failure) -> Self {
        Self::Unknown(format!("{failure:#}"))
    }
}

impl From<CodecError> for StepError {
    fn from(error: CodecError) -> Self {
        Self::Unknown(error.to_string())
    }
}

/// Retries a call that a policy has rejected, after the delay that it asks for.
impl From<Rejected> for StepError {
    fn from(rejected: Rejected) -> Self {
        match rejected.retry_after {
            Some(delay) => Self::retry_after(delay, rejected),
            None => Self::unknown(rejected),
        }
    }
}

/// Follows the pipeline's classification: an error from a healthy service (`Success` or `Ignored`)
/// is [`Refused`](StepError::Refused), unless the pipeline has retried an attempt with an unknown
/// outcome. Any other is retried.
impl<E: fmt::Display> From<CallError<E>> for StepError {
    fn from(error: CallError<E>) -> Self {
        match error {
            CallError::Inner(error, Outcome::Done, _) => Self::refused(error),
            CallError::Rejected(rejected, _) => rejected.into(),
            error => Self::unknown(error),
        }
    }
}
