//! [`StoredWork`], and the scans that find all of it in bounded memory.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

use futures::future::BoxFuture;

use crate::error::CommandError;
use crate::handle::MAX_SCANS;
use crate::runtime::EntityRuntime;
use crate::sagas::TYPE_PREFIX;
use crate::store::Scan;
use crate::store::records::{
    Address, Destination, EntityKeys, Position, Queued, ShardKey, StoredSnapshot, decode,
    decode_listing, listed_after, successor,
};
use crate::store::task_records::{Callback, StoredTask, TaskKey};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The most records that one read takes from a shard. The store also limits their size.
const PAGE_LEN: usize = 256;

/// Something in the store that needs code of the application.
#[derive(Clone, Copy)]
pub(crate) enum StoredWork<'a> {
    Entity,
    /// With its command.
    Timer(&'a [u8]),
    /// With its command, or the input of a saga.
    Message(&'a [u8]),
    /// An outcome that is awaited or queued, with the command that gets it.
    Outcome(&'a [u8]),
    /// With its kind.
    Task(&'a str),
    /// An unfinished saga, with the fingerprint of its definition.
    Saga(u32),
}

/// Receives each piece of work, after the entity type that must do it.
pub(crate) type Visitor<'a> = dyn FnMut(&str, StoredWork<'_>) -> ControlFlow<()> + Send + 'a;

/// Receives the value of each record.
type ValueVisitor<'a> = dyn FnMut(&[u8]) -> Result<ControlFlow<()>, Refusal> + Send + 'a;

/// Receives the key and the value of each record.
type RecordVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Refusal> + Send + 'a;

/// Maps the key of an entry in an index to that of its record.
type Lookup = fn(&[u8]) -> Vec<u8>;

impl Callback {
    pub(crate) fn work(&self) -> StoredWork<'_> {
        StoredWork::Outcome(&self.command)
    }
}

impl Address {
    /// Passes `work` for this recipient to `visit`.
    pub(crate) fn visit(&self, work: StoredWork<'_>, visit: &mut Visitor<'_>) -> ControlFlow<()> {
        match &self.destination {
            Destination::Entities(name) => visit(name, work),
            Destination::Sagas(name) | Destination::Signals(name) => {
                visit(&format!("{TYPE_PREFIX}{name}"), work)
            }
            Destination::Cleanup => ControlFlow::Continue(()),
        }
    }
}

impl Scan {
    /// Returns a request for the first page of `keys`, with all acknowledged writes.
    pub(crate) const fn latest(shard: u32, keys: Range<Vec<u8>>) -> Self {
        Self::new(shard, keys, PAGE_LEN)
    }
}

impl EntityRuntime {
    /// Visits all records of `scans`, or with `lookup`, those that they refer to.
    pub(crate) fn visit_records<'a>(
        &'a self,
        name: &'a str,
        mut scans: VecDeque<Scan>,
        lookup: Option<Lookup>,
        visit: &'a mut RecordVisitor<'_>,
    ) -> BoxFuture<'a, Result<ControlFlow<()>, CommandError>> {
        Box::pin(async move {
            while !scans.is_empty() {
                let next: Vec<_> = scans.drain(..scans.len().min(MAX_SCANS)).collect();
                let pages = self.node().read(name, &next).await?;

                let mut referred = VecDeque::new();
                for (mut scan, page) in next.into_iter().zip(pages) {
                    for (key, value) in page.records {
                        scan.keys.start = successor(&key);

                        if let Some(lookup) = lookup {
                            let key = lookup(&key);
                            let end = successor(&key);
                            referred.push_back(Scan::latest(scan.shard, key..end));
                        } else if visit(&key, &value)?.is_break() {
                            return Ok(ControlFlow::Break(()));
                        }
                    }

                    if page.has_more {
                        scans.push_back(scan);
                    }
                }

                let flow = self.visit_records(name, referred, None, visit).await?;
                if flow.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }

            Ok(ControlFlow::Continue(()))
        })
    }

    async fn visit_shards(
        &self,
        name: &str,
        keys: Range<Vec<u8>>,
        lookup: Option<Lookup>,
        visit: &mut ValueVisitor<'_>,
    ) -> Result<(), CommandError> {
        let shards = 0..self.sharding().shard_count();
        let scans = shards
            .map(|shard| Scan::latest(shard, keys.clone()))
            .collect();

        self.visit_records(name, scans, lookup, &mut |_, value| visit(value))
            .await
            .map(drop)
    }

    pub(crate) async fn visit_entities(
        &self,
        name: &str,
        visit: &mut Visitor<'_>,
    ) -> Result<(), CommandError> {
        let mut visit = |_: &[u8]| Ok(visit(name, StoredWork::Entity));
        self.visit_shards(name, listed_after(""), None, &mut visit)
            .await
    }

    /// Visits the encoded states of a type without events, each of which must fit into one record.
    pub(crate) async fn visit_states(
        &self,
        name: &str,
        visit: &mut ValueVisitor<'_>,
    ) -> Result<(), CommandError> {
        let lookup: Lookup = |key| EntityKeys(decode_listing(key).unwrap_or_default()).snapshot();
        let mut visit = |value: &[u8]| visit(decode::<StoredSnapshot<'_>>(value)?.state);
        self.visit_shards(name, listed_after(""), Some(lookup), &mut visit)
            .await
    }

    pub(crate) async fn visit_tasks(
        &self,
        name: &str,
        visit: &mut Visitor<'_>,
    ) -> Result<(), CommandError> {
        let mut visit_task = |task: StoredTask| {
            visit(name, StoredWork::Task(&task.summary.kind))?;
            task.callback
                .iter()
                .try_for_each(|callback| visit(name, callback.work()))
        };

        let mut visit = |value: &[u8]| Ok(visit_task(decode(value)?));
        self.visit_shards(name, TaskKey::all(), None, &mut visit)
            .await
    }

    /// Returns the type, the key and the name of up to `limit` timers that are due.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    #[doc(hidden)]
    pub async fn due_timers(&self, limit: usize) -> Result<Vec<[String; 3]>, CommandError> {
        let now = WallTime::from(self.sharding().wall_time());
        let [first, end] = [Position::FIRST_TIMER, Position::first_at(now.successor())]
            .map(|position| ShardKey::Queue(position).encode());

        let mut timers = Vec::new();
        for name in self.entity_types().await? {
            // The waits of sagas are listed with those.
            if name.starts_with(TYPE_PREFIX) {
                continue;
            }

            let mut visit = |value: &[u8]| {
                if timers.len() == limit {
                    return Ok(ControlFlow::Break(()));
                }
                if let Queued::Message { to, body, .. } = decode(value)?
                    && let Some(timer) = &body.timer
                {
                    timers.push([name.clone(), to.key.to_string(), timer.name.clone()]);
                }
                Ok(ControlFlow::Continue(()))
            };
            self.visit_shards(&name, first.clone()..end.clone(), None, &mut visit)
                .await?;
        }

        Ok(timers)
    }

    /// Visits what the entities `name` have queued, including what is parked. Without
    /// `includes_timers`, that is only the part which can be for other types.
    pub(crate) async fn visit_queues(
        &self,
        name: &str,
        includes_timers: bool,
        visit: &mut Visitor<'_>,
    ) -> Result<(), CommandError> {
        let mut keys = ShardKey::queue_from(Position::FIRST);
        if !includes_timers {
            keys.end = ShardKey::Queue(Position::FIRST_TIMER).encode();
        }

        let mut visit_entry = |entry| match entry {
            Queued::Message { to, body, .. } if !body.is_discarded() => {
                let work = match (&body.timer, &body.outcome) {
                    (Some(_), _) => StoredWork::Timer(&body.payload),
                    (None, Some(_)) => StoredWork::Outcome(&body.payload),
                    (None, None) => StoredWork::Message(&body.payload),
                };

                to.visit(work, visit)?;
                body.callback
                    .iter()
                    .try_for_each(|callback| visit(name, callback.work()))
            }
            _ => ControlFlow::Continue(()),
        };

        let mut visit = |value: &[u8]| Ok(visit_entry(decode(value)?));
        self.visit_shards(name, keys, None, &mut visit).await
    }
}
