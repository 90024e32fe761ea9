//! Which sagas a restore puts in doubt, and how a [`SagaBucket`] reports them.
//!
//! # Design
//!
//! A saga is in doubt if the lost cluster can have started it, however far in the future its wait
//! ends: that cluster may have accepted the signal at any time, even before the step had begun.
//! This follows from the time of the start, so a restore writes nothing. What a saga does in doubt
//! is a rule of its [machine](greenroom_protocols_core::saga::Saga::is_in_doubt).

use std::sync::Arc;

use bytes::Bytes;
use greenroom_protocols::internal::cluster_id_of;
use greenroom_protocols_core::saga::{IdempotencyKey, SagaOutcome, SagaPlan, StepState};
use greenroom_resilience::logging;

use super::active::Active;
use super::bucket::SagaBucket;
use super::host::SagaHost;
use super::requests::Limit;
use super::stored::Start;
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::saga::StepError;
use crate::wall_time::WallTime;

impl SagaHost {
    /// Returns whether a lost cluster may have run the saga with `start`, which this one has
    /// started at the wall time `started_at`.
    pub(super) fn may_have_lost(&self, start: &Start, started_at: WallTime) -> bool {
        let starter = start.starter.as_ref();
        let earliest = starter.map_or(started_at, |starter| starter.message.seed.earliest);
        Losses::of(&self.engine.node.sharding).may_include(earliest)
    }
}

/// Puts the saga with `plan` in doubt, in the cluster that owns `shard`.
pub(super) fn set_doubt(plan: &mut Arc<SagaPlan>, shard: &OwnedShard) {
    let cluster_id = cluster_id_of(shard.ownership.owner.epoch);
    Arc::make_mut(plan).set_doubt(cluster_id);
}

impl Active {
    /// Returns the text of the keys of the steps that call a receiver, if the saga is in doubt.
    pub(super) fn keys_in_doubt(&self, executor: &str) -> Vec<String> {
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
    pub(super) fn entity_step_against(&self, outcome: SagaOutcome) -> Option<String> {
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
    pub(super) fn doubt_refusal(&self, step: usize, result: &mut Result<Bytes, StepError>) {
        let is_doubtful = self.machine.is_in_doubt() && self.definition.steps[step].is_on_entity();
        if is_doubtful && let Err(StepError::ConfirmedRefusal(reason)) = result {
            let error = format!("{reason}; its entity may have accepted it before the restore");
            *result = Err(StepError::Unknown(error));
        }
    }
}

impl SagaBucket {
    /// Counts `saga` as stuck for as long as its doubt holds it up.
    pub(super) fn report_doubt(&self, saga: &Active) {
        if !saga.was_in_doubt {
            return;
        }

        let mut stuck = self.gauges().stuck.lock();
        if !saga.machine.is_held(saga.now) {
            let is_compensation_stuck = saga.machine.steps().contains(&StepState::Stuck);
            if !is_compensation_stuck {
                stuck.remove(&saga.id);
            }
            return;
        }

        // Sagas that wait are not in memory, so nothing else limits their number.
        let has_room = stuck.len() < self.share_of(Limit::New);
        let is_new = has_room && stuck.insert(Arc::clone(&saga.id));
        drop(stuck);

        if is_new && let Some(suppressed) = self.sagas.engine.admit_warning("doubt") {
            logging::error!(
                sagas = &*self.sagas.name,
                saga = &*saga.id,
                suppressed,
                "a saga waits for an operator, because it may have got further before a restore; \
                 see `greenroom in-doubt`"
            );
        }
    }
}
