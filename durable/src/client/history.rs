//! Reads the history of an entity and the keys of a type from the store, on any node.

use std::time::SystemTime;

use futures::future::BoxFuture;
use greenroom::codec::{self, CodecError};

use super::calls::DurableEntities;
use crate::entity::definition::DurableEntity;
use crate::entity::keys::key_text;
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::store::Scan;
use crate::store::records::revision::{floor_of, jump_before};
use crate::store::records::{
    EntityKeys, Marks, StoredEvent, StoredSnapshot, decode, decode_listing, last_number,
    listed_after, successor,
};

/// The most shards whose keys are read at once.
const MAX_SHARDS: usize = 64;

/// The most events that a replay reads at once. Each can have the size of a commit.
const REPLAY_LEN: usize = 128;

/// An event in the [history](DurableEntities::history) of an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedEvent<Event> {
    /// Counts from 1, and continues if the entity is deleted and created again. After a restore or
    /// an import, it continues above the cluster ID times 2^36.
    pub number: u64,
    /// When its command started, by the wall clock of the entity's node.
    pub time: SystemTime,
    /// The event, migrated to the current version.
    pub event: Event,
}

impl<E: DurableEntity> DurableEntities<E> {
    /// Returns the next `limit` events of the entity `key` whose numbers are greater than `after`,
    /// or fewer at the end. Start with 0, and continue with the last number.
    ///
    /// It includes the events of all commands that have replied, and does not activate the entity.
    /// Numbers are missing where the retention has deleted events, and at a restore. See
    /// `docs/entities/events.md#history`.
    ///
    /// # Errors
    ///
    /// Fails if the key is invalid, the store is unavailable, or an event cannot be decoded.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn history(
        &self,
        key: &(impl ToOwned<Owned = E::Key> + ?Sized),
        after: u64,
        limit: usize,
    ) -> Result<Vec<RecordedEvent<E::Event>>, CommandError> {
        let key = key_text(&key.to_owned()).map_err(CommandError::Invalid)?;
        let records = self.runtime.encoded_history(E::NAME, &key, after, limit);

        let convert = |recorded: RecordedEvent<Vec<u8>>| {
            let number = recorded.number;
            let event = codec::decode(&recorded.event, E::EVENT_VERSION, E::migrate_event);
            let event = event.map_err(|error| {
                error.in_record(format_args!("event {number} of {}/{key}", E::NAME))
            })?;

            Ok(RecordedEvent {
                number,
                time: recorded.time,
                event,
            })
        };
        let events: Result<_, CodecError> = records.await?.into_iter().map(convert).collect();
        events.map_err(CommandError::Response)
    }

    /// Returns the next `limit` keys of entities that have a stored state, or fewer at the end.
    /// Start with `None`, and continue `after` the last key.
    ///
    /// The order is arbitrary but fixed, so an entity that exists throughout is listed once.
    ///
    /// # Errors
    ///
    /// Fails if `after` is invalid, the store is unavailable, or a key cannot be parsed.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn keys(
        &self,
        after: Option<&E::Key>,
        limit: usize,
    ) -> Result<Vec<E::Key>, CommandError> {
        let after = after.map(key_text).transpose();
        let after = after.map_err(CommandError::Invalid)?;

        let records = self
            .runtime
            .listings(E::NAME, after.as_deref(), limit)
            .await?;

        let keys = records
            .iter()
            .map(|listing| codec::decode_key(decode_listing(listing)?));
        keys.collect::<Result<_, _>>()
            .map_err(CommandError::Response)
    }
}

/// The number of an event, and its stored record.
type EventRecord = (u64, Vec<u8>);

type ApplyEvent<'a> = dyn FnMut(&[u8]) -> Result<(), CodecError> + Send + 'a;

impl EntityRuntime {
    /// Like [`DurableEntities::history`], for tools that do not know the entity's type. Each event
    /// is a record of the [codec](greenroom::codec), in the version in which it was stored.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn encoded_history(
        &self,
        entity_type: &str,
        key: &str,
        after: u64,
        limit: usize,
    ) -> Result<Vec<RecordedEvent<Vec<u8>>>, CommandError> {
        self.encoded_history_boxed(entity_type, key, after, limit)
            .await
    }

    fn encoded_history_boxed<'a>(
        &'a self,
        entity_type: &'a str,
        key: &'a str,
        after: u64,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<RecordedEvent<Vec<u8>>>, CommandError>> {
        Box::pin(async move {
            let records = self.event_records(entity_type, key, after, limit).await?;

            let convert = |(number, value): EventRecord| {
                let stored = StoredEvent::decode(&value).map_err(CommandError::Response)?;
                Ok(RecordedEvent {
                    number,
                    time: SystemTime::from(stored.time),
                    event: stored.event.to_vec(),
                })
            };
            records.into_iter().map(convert).collect()
        })
    }

    /// Returns the number of the last event in the history of an entity, or 0 if it has none.
    ///
    /// # Errors
    ///
    /// Returns [`CommandError::Invalid`] if the cluster has no such type or the key is invalid, and
    /// fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn last_event(&self, entity_type: &str, key: &str) -> Result<u64, CommandError> {
        self.last_event_boxed(entity_type, key).await
    }

    fn last_event_boxed<'a>(
        &'a self,
        entity_type: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<u64, CommandError>> {
        Box::pin(async move {
            self.check_address(entity_type, key).await?;

            // The store scans only forward, so this is an exponential search.
            let mut last = 0_u64;
            let mut step = 1_u64;
            while step > 0 {
                let after = last.saturating_add(step - 1);
                let mut next = self.event_records(entity_type, key, after, 1).await?;
                match next.pop() {
                    Some((number, _)) => {
                        last = number;
                        step = step.saturating_mul(2);
                    }
                    None => step /= 2,
                }
            }

            Ok(last)
        })
    }

    /// Returns the number after which the history of an entity has `count` events up to `last`, or
    /// all of them if it has fewer.
    #[doc(hidden)]
    pub fn start_of_page<'a>(
        &'a self,
        name: &'a str,
        key: &'a str,
        mut last: u64,
        mut count: u64,
    ) -> BoxFuture<'a, Result<u64, CommandError>> {
        Box::pin(async move {
            loop {
                let floor = floor_of(last);
                if floor == 0 || last - floor >= count {
                    return Ok(last.saturating_sub(count));
                }

                count -= last - floor;
                last = self.predecessor(name, key, floor + 1).await?;
                if last >= floor {
                    // The entity has been deleted since the jump.
                    return Ok(last);
                }
            }
        })
    }

    /// Fails if `key` is invalid, or the cluster has no such type.
    pub(super) async fn check_address(
        &self,
        entity_type: &str,
        key: &str,
    ) -> Result<(), CommandError> {
        key_text(&key.to_owned()).map_err(CommandError::Invalid)?;

        if !self.entity_types().await?.contains(entity_type) {
            let text = format!("the cluster has no entity type {entity_type:?}");
            return Err(CommandError::Invalid(CodecError::new(text)));
        }
        Ok(())
    }

    /// Returns the revision at which the entity `key` was last deleted, or 0.
    pub(super) async fn last_deletion(&self, name: &str, key: &str) -> Result<u64, CommandError> {
        let shard = self.sharding().shard_of(key);
        let marks = self
            .node()
            .read_one(name, shard, EntityKeys(key).marks())
            .await?;

        let marks = marks.as_deref().map(decode::<Marks>).transpose();
        let marks = marks.map_err(CommandError::Response)?;
        Ok(marks.map_or(0, |marks| marks.deleted))
    }

    /// Returns the revision that the event `number` of the entity `key` was applied to.
    async fn predecessor(&self, name: &str, key: &str, number: u64) -> Result<u64, CommandError> {
        let Some(floor) = jump_before(number) else {
            return Ok(number - 1);
        };

        let shard = self.sharding().shard_of(key);
        let jump = EntityKeys(key).jump(floor);
        match self.node().read_one(name, shard, jump).await? {
            Some(revision) => decode(&revision).map_err(CommandError::Response),
            None => self.last_deletion(name, key).await,
        }
    }

    /// Returns the revision of the snapshot of the entity `key`, or 0.
    async fn last_snapshot(&self, name: &str, key: &str) -> Result<u64, CommandError> {
        let shard = self.sharding().shard_of(key);
        let record = EntityKeys(key).snapshot();
        let Some(record) = self.node().read_one(name, shard, record).await? else {
            return Ok(0);
        };

        let snapshot: StoredSnapshot<'_> = decode(&record).map_err(CommandError::Response)?;
        Ok(snapshot.revision)
    }

    /// Passes the events that make up the state at `revision` to `apply`, and returns whether the
    /// store had all of them.
    pub(super) fn replay<'a>(
        &'a self,
        name: &'a str,
        key: &'a str,
        revision: u64,
        apply: &'a mut ApplyEvent<'_>,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        Box::pin(async move {
            let deleted = self.last_deletion(name, key).await?;
            let mut last = deleted;

            while last < revision {
                let len = (revision - last).min(REPLAY_LEN as u64);
                let mut events = self.encoded_history(name, key, last, len as usize).await?;
                events.retain(|recorded| recorded.number <= revision);
                if events.is_empty() {
                    break;
                }

                for recorded in events {
                    if self.predecessor(name, key, recorded.number).await? != last {
                        return Ok(false);
                    }
                    apply(&recorded.event).map_err(CommandError::Response)?;
                    last = recorded.number;
                }

                // A local store can answer without waiting.
                tokio::task::yield_now().await;
            }

            let is_at_floor = last < revision && revision == floor_of(revision);
            if !is_at_floor {
                return Ok(last == revision);
            }

            // No event has that number, and only these two can have removed the last ones.
            let snapshot = self.last_snapshot(name, key).await?;
            Ok(snapshot <= last && self.last_deletion(name, key).await? == deleted)
        })
    }

    fn event_records<'a>(
        &'a self,
        name: &'a str,
        key: &'a str,
        mut after: u64,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<EventRecord>, CommandError>> {
        Box::pin(async move {
            let keys = EntityKeys(key);
            let shard = self.sharding().shard_of(key);

            let mut records = Vec::<EventRecord>::new();
            let mut has_more = true;
            while has_more && records.len() < limit {
                let unread = keys.events(after.saturating_add(1)..u64::MAX);
                let scans = [
                    Scan::of_key(shard, keys.marks()),
                    Scan::new(shard, unread, limit - records.len()),
                ];
                let mut pages = self.node().read(name, &scans).await?.into_iter();
                let marks = pages.next().unwrap_or_default();
                let events = pages.next().unwrap_or_default();

                let marks = marks.records.first();
                let marks = marks.map(|(_, value)| decode::<Marks>(value));
                let marks = marks.transpose().map_err(CommandError::Response)?;

                has_more = events.has_more;
                for (key, value) in events.records {
                    after = last_number(&key).map_err(CommandError::Response)?;
                    records.push((after, value));
                }

                // The events of a deleted entity stay until the projections have handled them.
                let deleted = marks.unwrap_or_default().deleted;
                records.retain(|(number, _)| *number > deleted);
                after = after.max(deleted);
            }

            Ok(records)
        })
    }

    fn listings<'a>(
        &'a self,
        name: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Vec<u8>>, CommandError>> {
        Box::pin(async move {
            let mut shard = after.map_or(0, |key| self.sharding().shard_of(key));
            let mut keys = listed_after(after.unwrap_or_default());
            let mut width = 1;
            let mut listings = Vec::new();
            let shard_count = self.sharding().shard_count();

            while shard < shard_count && listings.len() < limit {
                let scan = |next| {
                    let keys = if next == shard {
                        keys.clone()
                    } else {
                        listed_after("")
                    };
                    Scan::new(next, keys, limit - listings.len())
                };

                // A page must not depend on a further partition unless it needs keys from there.
                let partition = |shard| self.partitions().of_shard(shard);
                let shards =
                    (shard..shard_count).take_while(|next| partition(*next) == partition(shard));
                let scans: Vec<_> = shards.take(width).map(scan).collect();

                for page in self.node().read(name, &scans).await? {
                    if let Some((last, _)) = page.records.last() {
                        keys.start = successor(last);
                    }
                    listings.extend(page.records.into_iter().map(|(key, _)| key));

                    if page.has_more {
                        break;
                    }
                    shard += 1;
                    keys = listed_after("");
                }

                // One shard fills the page of a large type, and a small type needs all of them.
                width = MAX_SHARDS.min(width * 4);
            }

            listings.truncate(limit);
            Ok(listings)
        })
    }
}
