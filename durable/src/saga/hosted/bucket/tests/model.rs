//! [`Store`] and [`Receivers`]: the world around a bucket, and what must hold in it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec;
use greenroom_protocols_core::saga::SagaLogRecord;

use crate::saga::StepError;
use crate::saga::hosted::events::{AttemptId, Handler, Load, Loaded};
use crate::saga::hosted::stored::{Keys, Place, RUNNING, StoredSaga, WAITING};
use crate::shard::commit::Commit;
use crate::store::records::{Position, decode};

pub(super) const KEYS: Keys = Keys { bucket: 0 };

#[derive(Default)]
pub(super) struct Store {
    pub(super) records: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The commits that are not durable, and whether the bucket waits for each.
    pub(super) unwritten: VecDeque<(Commit, bool)>,
}

impl Store {
    /// Makes the first `count` commits durable, and returns how many of them the bucket awaits.
    pub(super) fn write(&mut self, count: usize) -> usize {
        let mut awaited = 0;
        for (commit, is_awaited) in self.unwritten.drain(..count) {
            awaited += usize::from(is_awaited);
            for (key, value) in commit.into_changes() {
                match value {
                    Some(value) => self.records.insert(key, value),
                    None => self.records.remove(&key),
                };
            }
        }
        awaited
    }

    fn scan(&self, keys: Range<Vec<u8>>) -> Vec<(Vec<u8>, Vec<u8>)> {
        let records = self.records.range(keys);
        records
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    pub(super) fn saga(&self, id: &str) -> StoredSaga {
        KEYS.decode_saga(id, self.scan(KEYS.of_saga(id))).unwrap()
    }

    pub(super) fn load(&self, load: &Load) -> Loaded {
        let traced = load.start.as_ref().map(|start| {
            let trace = self.records.get(&start.trace_key(KEYS));
            start.with_trace(trace.map(Vec::as_slice)).unwrap()
        });
        Loaded {
            stored: self.saga(&load.id),
            traced,
        }
    }

    pub(super) fn running(&self) -> Vec<(Arc<str>, u64)> {
        let listed = self.scan(KEYS.listed_after(RUNNING, ""));
        let parse =
            |(key, run): &(Vec<u8>, Vec<u8>)| (Keys::listed(key).into(), decode(run).unwrap());
        listed.iter().map(parse).collect()
    }

    /// Returns the sagas that only wait, with their timers.
    pub(super) fn waiting(&self) -> Vec<(String, Position)> {
        let listed = self.scan(KEYS.listed_after(WAITING, ""));
        let with_timer = |id: String| match self.saga(&id).log.last().unwrap().place {
            Place::Waiting(timer) => (id, timer),
            place => panic!("saga {id} is listed as waiting, but is {place:?}"),
        };
        listed
            .iter()
            .map(|(key, _)| with_timer(Keys::listed(key)))
            .collect()
    }

    /// Checks that the next owner would know that `attempt` may have been made.
    pub(super) fn check_attempt(&self, attempt: &AttemptId) {
        let saga = self.saga(&attempt.saga);
        let mut records = saga.log.iter().flat_map(|entry| &entry.records);
        let started = SagaLogRecord::StepStarted(attempt.step);

        assert!(
            records.any(|record| *record == started),
            "{attempt:?} is not logged"
        );
        assert!(
            !saga.mark.contains(&attempt.step),
            "{attempt:?} is marked as held"
        );
    }
}

/// What a receiver knows about a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Done,
    /// It was refused or compensated, and has no effect from now on.
    Closed,
}

/// How a receiver treats a request for a step that it does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mood {
    Accepts,
    Refuses,
}

/// The idempotent receivers of all steps, by the ID of the saga and the index of the step.
#[derive(Default)]
pub(super) struct Receivers {
    pub(super) steps: BTreeMap<(Arc<str>, usize), Effect>,
}

impl Receivers {
    pub(super) fn handle(&mut self, attempt: &AttemptId, mood: Mood) -> Result<Bytes, StepError> {
        let key = (Arc::clone(&attempt.saga), attempt.step);
        let known = self.steps.get(&key).copied();

        let effect = match (attempt.handler, known) {
            (Handler::Compensate, _) => {
                self.steps.insert(key, Effect::Closed);
                return Ok(Bytes::new());
            }
            (_, Some(effect)) => effect,
            (Handler::Resolve, None) => Effect::Closed,
            // It has not looked at the key, so a later attempt can succeed.
            (Handler::Execute, None) if mood == Mood::Refuses => {
                return Err(StepError::refused("sold out"));
            }
            (Handler::Execute, None) => Effect::Done,
        };

        self.steps.insert(key, effect);
        match effect {
            Effect::Done => Ok(codec::encode(1, &()).unwrap().into()),
            Effect::Closed => Err(StepError::confirmed_refusal("closed")),
        }
    }
}
