//! Which sagas a restore puts in doubt, and how early a lost cluster can have run their steps.
//!
//! # Design
//!
//! A saga is in doubt if the lost cluster can have started it, however far in the future its wait
//! ends: that cluster may have accepted the signal at any time, even before the step had begun.
//! This follows from the time of the start, so a restore writes nothing. What a saga does in doubt
//! is a rule of its [machine](greenroom_protocols_core::saga::Saga::is_in_doubt).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use greenroom_protocols_core::saga::{
    IdempotencyKey, SagaLogRecord, SagaOutcome, SagaPlan, StepState,
};

use super::Active;
use crate::saga::StepError;
use crate::saga::hosted::events::Moment;
use crate::saga::hosted::stored::Start;
use crate::wall_time::WallTime;
use crate::wire::StartMessage;

/// The earliest times at which any cluster can have ended the waits of a saga.
#[derive(Default)]
pub(super) struct Wakeups {
    /// The latest such time among the waits that have ended here.
    ended: Option<WallTime>,
    /// The time for each step that has begun to wait, if that gets no signal.
    pending: BTreeMap<usize, WallTime>,
}

/// Returns whether a lost cluster may have run the saga with `start`, which this one has started at
/// `started_at`.
pub(in crate::saga::hosted) fn may_be_lost(
    moment: Moment,
    start: &Start,
    started_at: WallTime,
) -> bool {
    let starter = start.starter.as_ref();
    let earliest = starter.map_or(started_at, |starter| starter.message.seed.earliest);
    moment.losses.may_include(earliest)
}

/// Puts the saga with `plan` in doubt.
pub(in crate::saga::hosted) fn set_doubt(plan: &mut Arc<SagaPlan>, moment: Moment) {
    Arc::make_mut(plan).set_doubt(moment.cluster_id);
}

impl Active {
    /// Returns the message that has started the saga, unless a client has started it in format 2.
    pub(in crate::saga::hosted) fn start_message(&self) -> Option<&StartMessage> {
        self.starter.as_ref().map(|starter| &starter.message)
    }

    /// Returns the hash that identifies the saga in its idempotency keys, unless its number does.
    pub(in crate::saga::hosted) fn key_cause(&self) -> Option<[u64; 2]> {
        self.start_message().and_then(|start| start.seed.cause())
    }

    /// Returns the earliest wall time at which any cluster can have started the saga.
    pub(in crate::saga::hosted) fn earliest_start(&self) -> WallTime {
        let start = self.start_message();
        start.map_or(self.started_at, |start| start.seed.earliest)
    }

    /// Returns the earliest wall time at which any cluster can have got this far. If that is before
    /// a restore, the next steps may have run already.
    pub(in crate::saga::hosted) fn earliest_time(&self) -> WallTime {
        let start = self.earliest_start();
        self.wakeups.ended.map_or(start, |wakeup| wakeup.max(start))
    }

    /// Advances the earliest time by a `record` that was written at `time`. A signal does not,
    /// because it may be the repeat of one that a lost cluster has accepted.
    pub(super) fn note_wait(&mut self, record: &SagaLogRecord<Bytes>, time: WallTime) {
        let wakeup = match *record {
            SagaLogRecord::WaitStarted(step, until) => {
                let end = self.started_at + until;
                let earliest_end = self.earliest_time() + end.since(time);
                self.wakeups.pending.insert(step, earliest_end);
                None
            }
            SagaLogRecord::WaitElapsed(step) => self.wakeups.pending.remove(&step),
            _ => None,
        };
        self.wakeups.ended = self.wakeups.ended.max(wakeup);
    }

    /// Returns the text of the keys of the steps that call a receiver, if the saga is in doubt.
    pub(in crate::saga::hosted) fn keys_in_doubt(&self, executor: &str) -> Vec<String> {
        if !self.machine.is_in_doubt() {
            return Vec::new();
        }

        let steps = self.definition.graph.describe();
        let calls = steps.filter(|(_, kind, _)| !kind.is_wait());
        let keys = calls.map(|(step, ..)| IdempotencyKey {
            executor: executor.to_owned(),
            saga: self.number,
            step: step.to_owned(),
            cause: self.key_cause(),
            ..IdempotencyKey::default()
        });
        keys.map(|key| key.to_string()).collect()
    }

    /// Returns a step on an entity that `outcome` would leave half done, if the saga is in doubt.
    /// The entity was restored too, so it lacks what the lost cluster has done to it.
    pub(in crate::saga::hosted) fn entity_step_against(
        &self,
        outcome: SagaOutcome,
    ) -> Option<String> {
        if !self.machine.is_in_doubt() {
            return None;
        }

        let agrees = |state: &StepState<Bytes>| match outcome {
            SagaOutcome::Completed => matches!(state, StepState::Completed(_)),
            SagaOutcome::Compensated => {
                matches!(state, StepState::Pending | StepState::Compensated)
            }
        };
        let mut steps = self.machine.steps().iter().zip(&self.definition.steps);
        let step = steps.position(|(state, step)| step.is_on_entity() && !agrees(state))?;
        Some(self.definition.names[step].clone())
    }

    /// Turns an entity's refusal of `step` into a failure while the saga is in doubt. The entity
    /// was restored too, so it may have accepted the step in the lost cluster.
    pub(in crate::saga::hosted) fn doubt_refusal(
        &self,
        step: usize,
        result: &mut Result<Bytes, StepError>,
    ) {
        let is_doubtful = self.machine.is_in_doubt() && self.definition.steps[step].is_on_entity();
        if is_doubtful && let Err(StepError::ConfirmedRefusal(reason)) = result {
            let error = format!("{reason}; its entity may have accepted it before the restore");
            *result = Err(StepError::Unknown(error));
        }
    }
}
