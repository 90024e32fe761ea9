//! [`Run`]: what is around the machine of one saga: its part of the journal, and its steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorRef, ActorResult, Context, Failure};
use greenroom_protocols_core::saga::{Answer, End, Input, Output, Record, Saga};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::call::{Call, Kept, StepError};
use super::desk::Told;
use super::executor::Executor;
use super::history::Written;
use super::plan::Plan;
use crate::driver::{Drive, Driver, Host};
use crate::journal::{Batch, Journal};

/// On this shelf is what is known of each saga, by its number.
pub(super) const SAGAS: u8 = 0;
/// On this one what its machine has written down: after the saga's number, that of the write.
pub(super) const RECORDS: u8 = 1;

/// For so many writes of a saga there is room.
const BITS: u32 = 24;

/// The numbers of a saga's records.
pub(super) const fn records(saga: u64) -> std::ops::Range<u64> {
    saga << BITS..(saga + 1) << BITS
}

/// Whose record this is.
pub(super) const fn owner(record: u64) -> u64 {
    record >> BITS
}

/// What is known of a saga besides its records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) id: String,
    /// Of the plan with which it was begun.
    pub(super) fingerprint: u32,
    pub(super) input: Vec<u8>,
    /// When it began, in milliseconds since 1970.
    pub(super) began: u64,
    pub(super) end: Option<End>,
}

/// What is around the machine of one saga.
pub(super) struct Run<I: Send + Sync + 'static> {
    pub(super) plan: Arc<Plan<I>>,
    pub(super) executor: Arc<Executor>,
    pub(super) journal: Journal,
    pub(super) desk: ActorRef<Told<I>>,
    pub(super) number: u64,
    pub(super) head: Head,
    pub(super) input: Arc<I>,
    /// The next write.
    pub(super) next: u64,
    pub(super) results: Arc<BTreeMap<String, Bytes>>,
    /// What steps have to write down with their ends: when they are done, and when they are undone.
    pub(super) kept: BTreeMap<(usize, bool), Kept>,
}

impl<I: Send + Sync + 'static> Run<I> {
    /// Notes what a step has come to, for those after it.
    pub(super) fn note(&mut self, record: &Record<Bytes>) {
        if let Record::Done(step, result) = record {
            let name = self.plan.definition.name_of(*step).to_owned();
            Arc::make_mut(&mut self.results).insert(name, result.clone());
        }
    }

    fn persist(
        &mut self,
        number: u64,
        records: Vec<Record<Bytes>>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        records.iter().for_each(|record| self.note(record));
        let mut batch = Batch::default();
        let end = records.iter().find_map(|record| match record {
            Record::Ended(end) => Some(*end),
            _ => None,
        });
        for record in &records {
            let of = match record {
                Record::Done(step, _) => (*step, false),
                Record::Undone(step) => (*step, true),
                _ => continue,
            };
            if let Some(kept) = self.kept.remove(&of) {
                batch.extend(std::mem::take(&mut *kept.lock()));
            }
        }
        let place = self::records(self.number).start + self.next;
        let written = postcard::to_allocvec(&Written::now(records))?;
        batch.put(RECORDS, place, written);
        if end.is_some() || self.next == 0 {
            self.head.end = end;
            batch.put(SAGAS, self.number, postcard::to_allocvec(&self.head)?);
        }
        self.next += 1;
        let journal = self.journal.clone();
        let write = async move { journal.write(batch).await };
        ctx.pipe_to_self(write, move |written| match written {
            Ok(Ok(())) => Drive::Input(Input::Persisted(number)),
            Ok(Err(error)) => Drive::Host(Heard::Failed(error.into())),
            Err(failure) => Drive::Host(Heard::Failed(failure)),
        })?;
        Ok(())
    }

    fn call(&self, step: usize, kept: &Kept) -> Call<I> {
        let name = self.plan.definition.name_of(step);
        let key = Arc::new(self.executor.key(self.number, name));
        let (input, results) = (Arc::clone(&self.input), Arc::clone(&self.results));
        Call::new(input, key, results, Arc::clone(kept), self.plan.version)
    }

    /// What comes of a step is an input of the machine.
    fn ask(&self, step: usize, settle: bool, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let actions = &self.plan.steps[step];
        let action = if settle {
            &actions.settle
        } else {
            &actions.perform
        };
        let (id, kept) = (self.head.id.clone(), Kept::default());
        let attempt = timeout(self.plan.settings.patience, action(self.call(step, &kept)));
        ctx.pipe_to_self(attempt, move |done| {
            let late = |_| Err(StepError::Unknown("there is no answer in time".to_owned()));
            let failed = |failure: Failure| Err(StepError::Unknown(failure.to_string()));
            let answer = match done.map_or_else(failed, |done| done.unwrap_or_else(late)) {
                Ok(result) => Answer::Done(result),
                Err(error) => {
                    tracing::debug!(saga = id, step, %error, "a step of a saga");
                    match error {
                        StepError::Refused(_) => Answer::Refused,
                        StepError::Unknown(_) => Answer::Unknown,
                    }
                }
            };
            Drive::Host(Heard::Came(Input::Answered(step, answer), kept))
        })?;
        Ok(())
    }

    fn undo(&self, step: usize, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let kept = Kept::default();
        let undo = (self.plan.steps[step].undo)(self.call(step, &kept));
        let attempt = timeout(self.plan.settings.patience, undo);
        ctx.pipe_to_self(attempt, move |undone| {
            let undone = Input::Undone(step, matches!(undone, Ok(Ok(Ok(())))));
            Drive::Host(Heard::Came(undone, kept))
        })?;
        Ok(())
    }
}

/// What a run is told besides what happens to its machine.
pub(super) enum Heard {
    /// This has come of a step, with what it wants written down.
    Came(Input<Bytes>, Kept),
    /// The journal does not work.
    Failed(Failure),
}

impl<I: Send + Sync + 'static> Host for Run<I> {
    type Machine = Saga<Bytes>;
    type Message = Heard;

    async fn told(
        &mut self,
        heard: Heard,
        _: &Saga<Bytes>,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match heard {
            Heard::Came(input, kept) => {
                // Nothing is left of an attempt that was refused. Of two that have done the step
                // the first one has.
                match &input {
                    Input::Answered(step, Answer::Done(_)) => {
                        self.kept.entry((*step, false)).or_insert(kept);
                    }
                    Input::Undone(step, true) => drop(self.kept.insert((*step, true), kept)),
                    _ => {}
                }
                Ok(Some(input))
            }
            Heard::Failed(failure) => Err(failure),
        }
    }

    async fn perform(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Persist(number, records) => self.persist(number, records, ctx)?,
            Output::Do(step) => self.ask(step, false, ctx)?,
            Output::Close(step) => self.ask(step, true, ctx)?,
            Output::Undo(step) => self.undo(step, ctx)?,
            Output::Parked(step) => {
                let id = self.head.id.clone();
                let step = self.plan.definition.name_of(step).to_owned();
                tracing::error!(saga = id, step, "it can't be undone: somebody has to look");
                let told = self.desk.tell(Told::Stuck(id, step));
                let _ = told.timeout(Duration::MAX).await;
            }
            Output::Ended(end) => {
                let told = self.desk.tell(Told::Ended(self.head.id.clone(), end));
                // Without a desk nobody asks any more.
                let _ = told.timeout(Duration::MAX).await;
                ctx.stop();
            }
        }
        Ok(())
    }
}
