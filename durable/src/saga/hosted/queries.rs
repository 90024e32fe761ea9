//! The requests that the worker of a bucket answers from the store, without waking a saga.

use futures::future::try_join_all;

use super::active::{Active, bare_status, may_be_lost};
use super::store::BucketStore;
use super::stored::{Entry, Keys, PAGE_LEN, StoredSaga, WAITING, history};
use super::wire::{Action, Answer};
use crate::saga::ActiveSaga;
use crate::store::records::{decode, last_number};
use crate::wire::Refusal;

/// The size at which a page of records ends, which is well below the limit of a remote message.
const PAGE_SIZE: usize = 1 << 20;

/// The most inputs that a list of waiting sagas has in memory at once.
const INPUTS_PER_READ: usize = 64;

impl BucketStore {
    /// Answers a request without regard to the sagas in memory.
    pub(super) async fn query(&self, id: &str, action: Action) -> Result<Answer, Refusal> {
        match action {
            Action::Waiting(limit) => self.list_waiting(id, limit).await.map(Answer::Sagas),
            Action::Records(keyspace, first) => self.read_records(keyspace, first).await,
            _ => self.read_history(id).await,
        }
    }

    /// Returns a page of the records of steps in `keyspace`, from the index `first` on.
    async fn read_records(&self, keyspace: u8, first: u64) -> Result<Answer, Refusal> {
        let range = self.keys.records_from(keyspace, first);
        let page = self.shard.scan(range, PAGE_LEN).await?;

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
    async fn read_history(&self, id: &str) -> Result<Answer, Refusal> {
        let StoredSaga { outcome, log, .. } = self.keys.load(&self.shard, id).await?;
        let has_expired =
            outcome.is_some_and(|outcome| self.shard.engine.wall_time() >= outcome.history_until);
        if has_expired {
            return Ok(Answer::Nothing);
        }

        let start = log.first().and_then(|entry| entry.start.as_ref());
        let Some(stand_in) = start.and_then(|start| self.catalog.stand_ins.get(&start.fingerprint))
        else {
            return Ok(Answer::Nothing);
        };
        Ok(Answer::History(history(&stand_in.definition.graph, &log)))
    }

    /// Returns up to `limit` of the sagas that only wait, and whose IDs follow `after`.
    async fn list_waiting(&self, after: &str, limit: usize) -> Result<Vec<ActiveSaga>, Refusal> {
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
        status.suspended = self.catalog.prepare(&id, &start, None).err();

        // Only the whole log says whether an operator has cleared the doubt.
        let moment = self.moment();
        if may_be_lost(moment, &start, started_at) {
            let stored = self.keys.load(&self.shard, &id).await?;
            let saga = Active::restore(&self.catalog, moment, &id.into(), stored);
            if let Ok(saga) = saga {
                status.is_in_doubt = saga.machine.is_in_doubt();
                status.idempotency_keys = saga.keys_in_doubt(&self.catalog.executor);
            }
        }
        Ok(status)
    }
}
