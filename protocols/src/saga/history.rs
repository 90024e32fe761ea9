//! [`Event`]: what has happened to a saga, and when.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use greenroom_protocols_core::saga::{SagaLogRecord, SagaOutcome, StepGraph};
use serde::{Deserialize, Serialize};

/// Milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "people read it, and a deadline goes on while nobody runs the saga"
)]
pub(super) fn unix_millis() -> u64 {
    let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    elapsed.unwrap_or_default().as_millis() as u64
}

/// What was written down together, and when, in milliseconds since 1970.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct RecordBatch {
    timestamp_millis: u64,
    pub(super) records: Vec<SagaLogRecord<Bytes>>,
}

impl RecordBatch {
    pub(super) fn now(records: Vec<SagaLogRecord<Bytes>>) -> Self {
        let timestamp_millis = unix_millis();
        Self {
            timestamp_millis,
            records,
        }
    }

    /// What that was, for people.
    pub(super) fn into_events(self, graph: &StepGraph) -> impl Iterator<Item = HistoryEvent> {
        let timestamp = SystemTime::UNIX_EPOCH + Duration::from_millis(self.timestamp_millis);
        let step_name = |step| graph.name_of(step).to_owned();
        self.records.into_iter().map(move |record| HistoryEvent {
            timestamp,
            kind: match record {
                SagaLogRecord::StepStarted(step) => HistoryEventKind::StepStarted(step_name(step)),
                SagaLogRecord::StepCompleted(step, _) => {
                    HistoryEventKind::StepCompleted(step_name(step))
                }
                SagaLogRecord::StepCompensated(step) => {
                    HistoryEventKind::StepCompensated(step_name(step))
                }
                SagaLogRecord::Cancelled => HistoryEventKind::Cancelled,
                SagaLogRecord::CompensationStarted => HistoryEventKind::CompensationStarted,
                SagaLogRecord::Finished(outcome) => HistoryEventKind::Finished(outcome),
            },
        })
    }
}

/// What has happened to a saga, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryEvent {
    /// By the clock of the machine that ran it then.
    pub timestamp: SystemTime,
    /// What.
    pub kind: HistoryEventKind,
}

/// What has happened to a saga, with the names of its steps.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryEventKind {
    /// This step may be done from now on.
    StepStarted(String),
    /// It is.
    StepCompleted(String),
    /// It was refused, or is undone.
    StepCompensated(String),
    /// Somebody wanted it undone, or its time was over.
    Cancelled,
    /// From then on everything was undone.
    CompensationStarted,
    /// That was its end.
    Finished(SagaOutcome),
}
