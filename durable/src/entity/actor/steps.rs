//! How an [`EntityActor`] executes, resolves and compensates the step of a saga.

use std::ops::Range;

use super::EntityActor;
use super::execution::accept;
use crate::engine::Counter;
use crate::entity::activation::handler::Origin;
use crate::entity::definition::Output;
use crate::shard::commit::Commit;
use crate::store::records::{
    Address, DedupRecord, EntityKeys, KeySeed, StepOutcome, decode, encode, successor,
};
use crate::wire::{Refusal, StepAction, StepId};
use crate::workers::dedup::{SenderId, is_obsolete, read_dedup};

/// The saga gets stuck with this error, instead of claiming that nothing remains of it.
const CANNOT_UNDO: &str = "the entity was deleted after it had started the saga, so its step \
    cannot be undone; settle that by hand, and run `greenroom sagas force-finish`";

impl EntityActor {
    /// Returns the outcome that `step` has after `action`.
    pub(super) async fn on_step(
        &mut self,
        step: &StepId,
        action: StepAction,
        command: &[u8],
    ) -> Result<StepOutcome, Refusal> {
        let entity_type = &*step.sender_type;
        let sender_key = &*step.sender;
        let key = EntityKeys(&self.key).step(entity_type, sender_key, step.saga, step.index);
        let record = |outcome| DedupRecord::Step {
            saga: step.saga,
            since: step.started_at,
            outcome,
        };

        let end = EntityKeys(&self.key).step(entity_type, sender_key, u64::MAX, u32::MAX);
        let mut stored = match self.read_step(key.clone()..end).await? {
            Some(DedupRecord::Step { outcome, .. }) => Some(outcome),
            _ => None,
        };

        let sender = SenderId::new(entity_type, sender_key);
        let is_new = stored.is_none();
        let cancelled = record(StepOutcome::Cancelled);
        if is_new && is_obsolete(&self.shard, sender, &cancelled).await? {
            stored = Some(StepOutcome::Cancelled);
        }

        let put = |this: &Self, commit: &mut Commit, record: &DedupRecord| {
            if is_new {
                this.shard
                    .context()
                    .schedule_cleanup(commit, &this.key, &key);
            }
            commit.put(key.clone(), encode(record));
            Ok(())
        };
        let outcome_of = |output: &Output| match (action, &output.rejection) {
            (StepAction::Execute, Some(reason)) => Ok(StepOutcome::Refused(reason.clone())),
            (StepAction::Compensate, _) => accept(output).map(|()| StepOutcome::Cancelled),
            _ => accept(output).map(|()| StepOutcome::Done(output.reply.clone().into())),
        };

        let outcome = match (stored, action) {
            // The record keeps a delayed attempt of the step from running.
            (None, StepAction::Resolve | StepAction::Compensate) => {
                self.commit_records(|this, commit| put(this, commit, &cancelled))?;
                StepOutcome::Cancelled
            }
            (None, _) | (Some(StepOutcome::Done(_)), StepAction::Compensate) => {
                if self.has_outlived(step).await? {
                    if action == StepAction::Compensate {
                        return Err(Refusal::failed(CANNOT_UNDO));
                    }

                    let skipped = record(StepOutcome::Skipped);
                    self.commit_records(|this, commit| put(this, commit, &skipped))?;
                    return Ok(StepOutcome::Skipped);
                }

                let finish = |this: &Self, commit: &mut Commit, output: &Output| {
                    // A saga that has begun must be able to finish, or to compensate.
                    commit.needs_space = false;
                    put(this, commit, &record(outcome_of(output)?))
                };
                let seed = seed_of(step, action);
                let origin = Origin::Step { seed };
                let output = self.execute(command, origin, finish).await?;
                return outcome_of(&output);
            }
            (Some(outcome), _) => {
                self.host
                    .engine
                    .update(|engine| engine.count(Counter::Duplicate));
                outcome
            }
        };

        self.host.log_skipped_step(&self.key, command, &outcome);
        Ok(outcome)
    }

    /// Reads the record at the start of `keys`, which are those of a step and of all later steps
    /// from its bucket.
    ///
    /// A bucket numbers its sagas in order, so most steps lie beyond all of its records. Once that
    /// is known, they need no read, for which a backlog would wait once per step.
    async fn read_step(&mut self, keys: Range<Vec<u8>>) -> Result<Option<DedupRecord>, Refusal> {
        let mut known = self.vacant_steps.iter_mut();
        if let Some(vacant) = known.find(|vacant| vacant.end == keys.end) {
            if !vacant.contains(&keys.start) {
                return read_dedup(&self.shard, keys.start).await;
            }
            vacant.start = successor(&keys.start);
            return Ok(None);
        }

        let (engine, ownership) = (&self.host.engine, self.shard.ownership);
        if engine.read(|engine| engine.has_unwritten_in(ownership, &keys))? {
            return read_dedup(&self.shard, keys.start).await;
        }

        match self.shard.scan(keys.clone(), 1).await?.records.pop() {
            Some((key, value)) if key == keys.start => Ok(Some(decode(&value)?)),
            Some(_) => Ok(None),
            None => {
                let vacant = successor(&keys.start)..keys.end;
                engine.node.memory.states.resize(0, size_of_range(&vacant));
                self.vacant_steps.push(vacant);
                Ok(None)
            }
        }
    }

    pub(super) fn forget_vacant_steps(&mut self) {
        let size = self.vacant_steps.drain(..).map(|keys| size_of_range(&keys));
        self.host.engine.node.memory.states.resize(size.sum(), 0);
    }

    /// Returns whether this entity has started the saga of `step`, and has been deleted since.
    async fn has_outlived(&mut self, step: &StepId) -> Result<bool, Refusal> {
        let this = Address::entity(self.host.name(), &self.key);
        let Some(start) = step.start.as_ref().filter(|start| start.sender == this) else {
            return Ok(false);
        };

        let activation = self.take_activation().await?;
        let marks = self.activation.insert(activation).marks;
        Ok(marks.has_outlived(start.id))
    }
}

/// Returns the memory of `keys`. Both ends have about the same length.
fn size_of_range(keys: &Range<Vec<u8>>) -> usize {
    size_of_val(keys) + 2 * keys.end.len()
}

fn seed_of(step: &StepId, action: StepAction) -> KeySeed {
    let number = (&step.sender_type, &step.sender, step.saga, step.started_at);
    let saga = match &step.start {
        Some(start) => start.seed.hash,
        None => KeySeed::new(&number, step.started_at).hash,
    };
    KeySeed::new(&("step", saga, step.index, action), step.earliest)
}
