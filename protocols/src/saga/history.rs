//! [`HistoryEvent`]: the timestamped history of a saga.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use greenroom::System;
use greenroom_protocols_core::saga::{SagaLogRecord, SagaOutcome, StepGraph};
use serde::{Deserialize, Serialize};

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub(super) fn unix_millis(system: &System) -> u64 {
    let elapsed = system.wall_time().duration_since(SystemTime::UNIX_EPOCH);
    elapsed.unwrap_or_default().as_millis() as u64
}

/// The saga log records of one write, with its time in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct RecordBatch {
    pub(super) timestamp_millis: u64,
    pub(super) records: Vec<SagaLogRecord<Bytes>>,
}

impl RecordBatch {
    pub(super) fn now(system: &System, records: Vec<SagaLogRecord<Bytes>>) -> Self {
        let timestamp_millis = unix_millis(system);
        Self {
            timestamp_millis,
            records,
        }
    }

    /// Converts these saga log records to history events, replacing step indices with step names.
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

/// An entry in the history of a saga.
// Stored with postcard, so fields and variants must not be reordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Cancellation was requested, or the saga's deadline passed.
    Cancelled,
    /// The saga started to compensate its steps.
    CompensationStarted,
    /// The saga finished with this outcome.
    Finished(SagaOutcome),
}
