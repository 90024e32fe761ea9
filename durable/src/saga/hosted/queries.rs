//! The requests that a [`SagaBucket`] answers from the store, without waking a saga.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;

use super::active::Active;
use super::bucket::{Event, SagaBucket};
use super::host::SagaHost;
use super::requests::bare_status;
use super::stored::{Entry, Keys, PAGE_LEN, StoredSaga, WAITING, history};
use super::wire::{Action, Answer, Caller};
use crate::handle::OwnedShard;
use crate::saga::ActiveSaga;
use crate::saga::stand_in::StandIn;
use crate::store::records::{decode, last_number};
use crate::wire::Refusal;

/// The size at which a page of records ends, which is well below the limit of a remote message.
const PAGE_SIZE: usize = 1 << 20;

/// The most inputs that a list of waiting sagas has in memory at once.
const INPUTS_PER_READ: usize = 64;

impl SagaBucket {
    /// Answers a request from the store, without regard to the sagas in memory.
    pub(super) fn query(&self, id: String, action: Action, reply: Caller) {
        let sagas = Arc::clone(&self.sagas);
        let keys = self.keys;
        let shard = self.shard.clone();
        let stand_ins = Arc::clone(&self.stand_ins);
        let executor = self.head.executor.clone();

        let query = async move {
            match action {
                Action::Waiting(limit) => {
                    let list = WaitingList {
                        sagas: &sagas,
                        stand_ins: &stand_ins,
                        executor: &executor,
                        keys,
                        shard: &shard,
                    };
                    list.read(&id, limit).await.map(Answer::Sagas)
                }
                Action::Records(keyspace, first) => {
                    read_records(keys, &shard, keyspace, first).await
                }
                _ => read_history(&sagas, &stand_ins, keys, &shard, &id).await,
            }
        };
        self.events.push(Box::pin(async move {
            reply.send(query.await);
            Event::Ended
        }));
    }
}

/// Returns a page of the records of steps in `keyspace`, from the index `first` on.
async fn read_records(
    keys: Keys,
    shard: &OwnedShard,
    keyspace: u8,
    first: u64,
) -> Result<Answer, Refusal> {
    let range = keys.records_from(keyspace, first);
    let page = shard.scan(range, PAGE_LEN).await?;

    let mut records = Vec::new();
    let mut size = 0;
    for (key, value) in page.records {
        if size >= PAGE_SIZE {
            break;
        }
        size += key.len() + value.len();
        records.push((last_number(&key)?, value.into()));
    }
    Ok(Answer::Records(records))
}

/// Returns the history of the saga `id`, unless a part of it may have expired.
async fn read_history(
    sagas: &SagaHost,
    stand_ins: &BTreeMap<u32, StandIn>,
    keys: Keys,
    shard: &OwnedShard,
    id: &str,
) -> Result<Answer, Refusal> {
    let StoredSaga { outcome, log, .. } = keys.load(shard, id).await?;
    let has_expired =
        outcome.is_some_and(|outcome| sagas.engine.wall_time() >= outcome.history_until);
    if has_expired {
        return Ok(Answer::Nothing);
    }

    let start = log.first().and_then(|entry| entry.start.as_ref());
    let Some(stand_in) = start.and_then(|start| stand_ins.get(&start.fingerprint)) else {
        return Ok(Answer::Nothing);
    };
    Ok(Answer::History(history(&stand_in.definition.graph, &log)))
}

/// The sagas of a bucket that only wait.
struct WaitingList<'a> {
    sagas: &'a SagaHost,
    stand_ins: &'a BTreeMap<u32, StandIn>,
    executor: &'a str,
    keys: Keys,
    shard: &'a OwnedShard,
}

impl WaitingList<'_> {
    /// Returns up to `limit` sagas whose IDs follow `after`.
    async fn read(&self, after: &str, limit: usize) -> Result<Vec<ActiveSaga>, Refusal> {
        let range = self.keys.listed_after(WAITING, after);
        let page = self.shard.scan(range, limit.clamp(1, PAGE_LEN)).await?;

        let mut listed = Vec::new();
        for records in page.records.chunks(INPUTS_PER_READ) {
            let mut reads = Vec::new();
            for (key, steps) in records {
                reads.push(self.describe(Keys::listed(key), steps));
            }
            listed.extend(try_join_all(reads).await?);
        }
        Ok(listed)
    }

    /// Describes the saga `id`, which is listed with the encoded waiting `steps`.
    async fn describe(&self, id: String, steps: &[u8]) -> Result<ActiveSaga, Refusal> {
        let mut status = ActiveSaga {
            waiting: decode(steps)?,
            ..bare_status(&id, None)
        };

        let first = self.shard.get(self.keys.entry(&id, 0)).await?;
        let (start, started_at) = match first.as_deref().map(decode) {
            Some(Ok(Entry {
                start: Some(start),
                time,
                ..
            })) => (start, time),
            Some(Err(error)) => {
                status.suspended = Some(error.to_string());
                return Ok(status);
            }
            _ => return Ok(status),
        };
        status.suspended = self.sagas.prepare(&id, &start, None).err();

        // Only the whole log says whether an operator has cleared the doubt.
        if self.sagas.may_have_lost(&start, started_at) {
            let stored = self.keys.load(self.shard, &id).await?;
            let saga = Active::restore(self.sagas, self.shard, self.stand_ins, &id.into(), stored);
            if let Ok(saga) = saga {
                status.is_in_doubt = saga.machine.is_in_doubt();
                status.idempotency_keys = saga.keys_in_doubt(self.executor);
            }
        }
        Ok(status)
    }
}
