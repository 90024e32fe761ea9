//! What a saga is doing, and what it has done.

use std::time::SystemTime;

use greenroom_protocols_core::saga::SagaOutcome;
use serde::{Deserialize, Serialize};

use super::error::Aborted;

/// The state of a saga.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SagaState {
    /// The saga has not finished.
    Active(ActiveSaga),
    /// The saga has finished with this outcome.
    Finished(SagaOutcome),
}

/// A saga that has not finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActiveSaga {
    /// The ID of the saga.
    pub id: String,
    /// Whether the saga is being compensated. Its [history](super::Sagas::history) says why.
    pub is_compensating: bool,
    /// The steps that sleep or wait for a signal.
    pub waiting: Vec<WaitingStep>,
    /// The steps whose last attempt, or that of their compensation, has failed.
    pub failing: Vec<FailedStep>,
    /// The steps whose compensation has exhausted its retries. An operator must fix the cause and
    /// call [`resume`](super::Sagas::resume).
    pub failed_compensations: Vec<String>,
    /// The reason why the saga's node cannot resume it, if it is
    /// [suspended](super::SagaError::Suspended).
    pub suspended: Option<String>,
    /// Whether a cluster that was lost in a restore may have got further with the saga. It then
    /// neither times out nor gives up. See [`clear_doubt`](super::Sagas::clear_doubt).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_doubt: bool,
    /// If the saga is in doubt, the idempotency key of each step that does not wait, by which its
    /// receiver can tell what has happened.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub idempotency_keys: Vec<String>,
}

impl ActiveSaga {
    /// Returns the state of the saga `id` before any step has waited or failed.
    #[must_use]
    pub fn new(id: String) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }
}

/// A step that sleeps or waits for a signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WaitingStep {
    /// The name of the step.
    pub step: String,
    /// When the wait ends without a signal.
    pub until: SystemTime,
}

/// A step whose last attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedStep {
    /// The name of the step.
    pub step: String,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The first 500 bytes of the last error.
    pub error: String,
}

/// An entry in the history of a saga.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryEvent {
    /// The time of the event, by the wall clock of the node that was running the saga.
    pub timestamp: SystemTime,
    /// The change in the saga's progress, such as a step that started or completed.
    pub kind: HistoryEventKind,
}

/// The kind of a [`HistoryEvent`]. Step events contain the name of the step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HistoryEventKind {
    /// The step was started and may take effect from this point on.
    StepStarted(String),
    /// The step completed.
    StepCompleted(String),
    /// The step was refused (it failed permanently without taking effect), or has been compensated.
    StepCompensated(String),
    /// The step began to sleep or to wait for its signal.
    WaitStarted(WaitingStep),
    /// The signal of the step arrived.
    Signaled(String),
    /// The time of the step passed without a signal.
    WaitElapsed(String),
    /// The saga compensates for this reason, unless its pivot turns out to have completed.
    AbortRequested(Aborted),
    /// The saga started to compensate its steps.
    CompensationStarted,
    /// The saga finished with this outcome.
    Finished(SagaOutcome),
    /// An operator [cleared the doubt](super::Sagas::clear_doubt) that a restore had caused.
    DoubtCleared,
}
