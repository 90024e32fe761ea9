//! How a [`SagaBucket`] erases the data of a finished saga.
//!
//! The outcome and the start stay under their keys, so that they expire as they would have, and a
//! repeat still finds them.

use std::sync::Arc;

use bytes::Bytes;

use super::loads::PendingLoad;
use super::{SagaBucket, Slot};
use crate::saga::Aborted;
use crate::saga::hosted::events::{Effect, Expected, Load};
use crate::saga::hosted::stored::{Entry, Outcome, Place};
use crate::shard::commit::Commit;
use crate::store::records::{encode, successor};

/// Replaces the reason for an abort, which can quote the input.
const ERASED: &str = "the reason was erased";

impl SagaBucket {
    /// Erases the saga `id`, and loads it again for the `pending` requests. Its slot stays taken,
    /// so that no new saga with this ID is written in between.
    pub(super) fn erase(
        &mut self,
        id: Arc<str>,
        outcome: &Outcome,
        first: Entry,
        pending: PendingLoad,
    ) {
        let keys = self.home.keys;
        let outcome = Outcome {
            result: erased_result(&outcome.result),
            signals: outcome.signals.clone(),
            history_until: first.time,
        };

        let mut commit = Commit::default();
        commit.put(keys.outcome(&id), encode(&outcome));
        commit.put(keys.entry(&id, 0), encode(&erased_entry(first)));
        commit.delete_range(keys.entry(&id, 1)..successor(&keys.entry(&id, u32::MAX)));
        self.effects.push(Effect::Store(commit));

        self.slots.insert(Arc::clone(&id), Slot::Loading(pending));
        self.effects.push(Effect::Load(Load {
            id,
            expected: Expected::Stored,
            start: None,
        }));
    }
}

fn erased_result(result: &Result<Bytes, Aborted>) -> Result<Bytes, Aborted> {
    let mut aborted = match result {
        Ok(_) => return Ok(Bytes::new()),
        Err(aborted) => aborted.clone(),
    };

    if let Aborted::Refused { reason: text, .. } | Aborted::Exhausted { error: text, .. } =
        &mut aborted
    {
        ERASED.clone_into(text);
    }
    Err(aborted)
}

/// Keeps who has started the saga, by which a redelivery is told from a reuse of the ID.
fn erased_entry(
    Entry {
        time, mut start, ..
    }: Entry,
) -> Entry {
    if let Some(start) = &mut start {
        start.input = Bytes::new();
        if let Some(starter) = &mut start.starter {
            starter.callback = None;
        }
    }

    Entry {
        time,
        start,
        records: Vec::new(),
        error: None,
        place: Place::Finished,
        cause: None,
    }
}
