//! [`ProjectionRef`], and how any node waits for a projection, inspects it and controls it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use greenroom::codec::CodecError;
use greenroom_protocols::internal::{Sample, Statistics};
use serde::{Deserialize, Serialize};

use crate::client::calls::DurableEntities;
use crate::entity::definition::DurableEntity;
use crate::entity::keys::key_text;
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::resend::{Attempt, Target};
use crate::shard::feed::Feed;
use crate::shard::queue::PROJECTION_KEY_PREFIX;
use crate::shard::tail::feed_entries;
use crate::store::Scan;
use crate::store::records::{ShardKey, StoredCursor, decode_feed_row, feed_from};
use crate::wall_time::{WallTime, millis};
use crate::wire::{Control, ProjectionRequest, Request};

/// How long a request to a shard is resent. A pause must outlast a handler's default timeout.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(35);

/// The most shards that are asked at once.
const CONCURRENT_SHARDS: usize = 64;

/// The most cursors that are read from a shard at once.
const PAGE_LEN: usize = 64;

/// A reference to a projection of the entity type `E`, on any node. Cheap to clone.
pub struct ProjectionRef<E> {
    pub(crate) runtime: EntityRuntime,
    pub(crate) name: Arc<str>,
    entity: PhantomData<fn(E)>,
}

/// The stored progress of a projection in all shards. An item is an event, a change of a
/// state, or a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProjectionStatus {
    /// The name of the entity type.
    pub entity_type: String,
    /// The name of the projection.
    pub name: String,
    /// The number of items that have been handled, or that the retention had deleted at the start.
    pub handled: u64,
    /// The number of items that have not been handled.
    pub remaining: u64,
    /// The age of the oldest of those, in milliseconds.
    pub lag_ms: u64,
    /// The number of items that have left the feed, and of the handled deletions that erase events.
    /// Unless it is 0, a rebuild lacks events. It does not matter for states.
    pub deleted: u64,
    /// The number of shards of the entity type.
    pub shards: u32,
    /// The number of shards in which a new or rebuilt projection of states has yet to go through
    /// the stored entities. Those do not count as `remaining`.
    #[serde(default)]
    pub scanning_shards: u32,
    /// The number of shards in which the projection is paused.
    pub paused_shards: u32,
    /// The number of shards in which its last attempt failed, or that have another `error`.
    pub failing_shards: u32,
    /// Why one of those attempts failed, or why else the projection needs an operator.
    pub error: Option<String>,
}

/// What an operator does with a projection, in all shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ProjectionAction {
    /// Stops the handler until the projection is resumed or rebuilt, even across restarts. It is
    /// complete once the running handlers have returned, and their messages have been handled.
    Pause,
    /// Continues a paused projection, and retries a failing one at once. In exactly-once mode, it
    /// also reads the offsets again, which is needed after a read model of events has been
    /// restored. One of states needs a rebuild instead.
    ///
    /// If a restore of the cluster has paused the projection, this says that its read model has no
    /// changes that were lost.
    Resume,
    /// Starts again from the first event, or with all stored states. Pause the projection and clear
    /// its read model first. It is refused unless the projection is paused, and without
    /// [`start_at_oldest`](super::Projection::start_at_oldest) also if the retention or the
    /// deletion of an entity has removed events. It waits for undelivered messages.
    Rebuild,
    /// Forgets the progress, so that the retention no longer waits for it. No node may run it. In
    /// exactly-once mode, delete its rows in `greenroom_projection_offsets` before reusing the
    /// name.
    Remove,
}

impl<E: DurableEntity> DurableEntities<E> {
    /// Returns a reference to the projection `name`, whether or not this node runs it.
    #[must_use]
    pub fn projection(&self, name: &str) -> ProjectionRef<E> {
        let runtime = self.runtime.clone();
        let name = name.into();
        let entity = PhantomData;
        ProjectionRef {
            runtime,
            name,
            entity,
        }
    }
}

impl<E: DurableEntity> ProjectionRef<E> {
    /// Waits up to `timeout` until the projection has handled the changes of all commands to the
    /// entity `key` that have replied. Call it after a command to read your own write.
    ///
    /// If the entity has committed nothing since it was activated, this waits for all items that
    /// its shard has so far. It does not wait for messages or rows of the inbox that the entity has
    /// yet to handle.
    ///
    /// # Errors
    ///
    /// Fails with [`CommandError::Unavailable`] if the time is up. The text tells if the projection
    /// is paused, failing or not running.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_for(
        &self,
        key: &(impl ToOwned<Owned = E::Key> + ?Sized),
        timeout: Duration,
    ) -> Result<(), CommandError> {
        let key = key_text(&key.to_owned());
        let waited = self
            .runtime
            .ask_shard(E::NAME, &self.name, key, Control::Wait, timeout);
        waited.await.map_err(|error| match error {
            CommandError::Unknown(cause) => CommandError::Unavailable(format!(
                "the projection {:?} has not caught up: {cause}",
                self.name
            )),
            error => error,
        })
    }

    /// Returns the stored progress, or `None` if no node has run the projection.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn status(&self) -> Result<Option<ProjectionStatus>, CommandError> {
        let statuses = self.runtime.statuses(E::NAME).await?;
        Ok(statuses
            .into_iter()
            .find(|status| *status.name == *self.name))
    }

    /// Pauses, resumes, rebuilds or removes the projection.
    ///
    /// # Errors
    ///
    /// Fails with [`CommandError::Invalid`] if no node has run the projection, and with
    /// [`CommandError::Failed`] if a shard refuses a rebuild or a removal, which then changes
    /// nothing. If a shard is unavailable, the action may have been applied to the others, so
    /// repeat it. Before repeating a rebuild, pause the projection and clear its read model again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the action may have been applied to some shards.
    pub async fn control(&self, action: ProjectionAction) -> Result<(), CommandError> {
        self.runtime
            .control_projection(E::NAME, &self.name, action)
            .await
    }
}

impl<E: DurableEntity> Statistics for ProjectionRef<E> {
    const KIND: &'static str = "projections";

    async fn samples(&self) -> Option<Vec<Sample>> {
        self.runtime.projection_samples(E::NAME, &self.name)
    }
}

/// What the store has about the projections of one shard.
struct Progress {
    shard: u32,
    /// Near the end of the feed.
    feed: Feed,
    tail: Vec<u8>,
    cursors: BTreeMap<String, StoredCursor>,
}

impl EntityRuntime {
    /// Returns the stored progress of the projections of all entity types.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn projections(&self) -> Result<Vec<ProjectionStatus>, CommandError> {
        self.projections_boxed().await
    }

    fn projections_boxed(&self) -> BoxFuture<'_, Result<Vec<ProjectionStatus>, CommandError>> {
        Box::pin(async move {
            let mut statuses = Vec::new();
            for entity_type in self.entity_types().await? {
                statuses.extend(self.statuses(&entity_type).await?);
            }
            Ok(statuses)
        })
    }

    /// Applies `action` to the projection `name` of `entity_type` in all shards.
    ///
    /// # Errors
    ///
    /// Same as [`ProjectionRef::control`].
    ///
    /// # Cancel safety
    ///
    /// Same as [`ProjectionRef::control`].
    pub async fn control_projection(
        &self,
        entity_type: &str,
        name: &str,
        action: ProjectionAction,
    ) -> Result<(), CommandError> {
        self.control_projection_boxed(entity_type, name, action)
            .await
    }

    fn control_projection_boxed<'a>(
        &'a self,
        entity_type: &'a str,
        name: &'a str,
        action: ProjectionAction,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let shards = self.read_progress(entity_type).await?;
            let cursors = shards.iter().filter_map(|shard| shard.cursors.get(name));
            // The cursors of a projection that has just started are not stored yet.
            let is_new = self.registered(entity_type).is_some_and(|registered| {
                registered
                    .engine
                    .read(|engine| engine.runs_projection(name))
            });
            let generation = cursors
                .map(|cursor| cursor.generation)
                .max()
                .or_else(|| is_new.then_some(0));
            let generation = generation.ok_or_else(|| {
                let text = format!("the entity type {entity_type:?} has no projection {name:?}");
                CommandError::Invalid(CodecError::new(text))
            })?;

            // The user's database may have a generation that a restore has made the shards forget.
            let now = WallTime::from(self.sharding().wall_time());
            let generation = now.as_millis().max(generation + 1);

            let controls = match action {
                ProjectionAction::Pause => vec![Control::Pause],
                ProjectionAction::Resume => vec![Control::Resume],
                ProjectionAction::Rebuild => {
                    vec![Control::CheckRebuild, Control::Rebuild(generation)]
                }
                ProjectionAction::Remove => vec![Control::CheckRemove, Control::Remove],
            };

            for control in controls {
                let ask =
                    |key| self.ask_shard(entity_type, name, Ok(key), control, CONTROL_TIMEOUT);
                let asks: Vec<_> = self.shard_keys(name).map(ask).collect();
                let answers = stream::iter(asks).buffer_unordered(CONCURRENT_SHARDS);
                let result = answers.try_collect::<()>().await;

                // A failed check has changed nothing, but other shards may have applied an action.
                let is_check = matches!(control, Control::CheckRebuild | Control::CheckRemove);
                result.map_err(|error| match error {
                    CommandError::Failed(cause) if !is_check => CommandError::Unknown(cause),
                    error => error,
                })?;
            }
            Ok(())
        })
    }

    /// Returns the key that stands for the projection `name` in each shard, because only entities
    /// can be addressed or send messages.
    pub(super) fn shard_keys(&self, name: &str) -> impl Iterator<Item = String> + use<> {
        let prefix = format!("{PROJECTION_KEY_PREFIX}{name}.");
        self.sharding().key_per_shard(&prefix).into_iter()
    }

    fn ask_shard<'a>(
        &'a self,
        entity_type: &'a str,
        name: &'a str,
        key: Result<String, CodecError>,
        control: Control,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let target = Target {
                runtime: Some(self.clone()),
                key: key.map(Into::into),
            };
            let request = |_: &_, attempt: Attempt, reply| {
                let request = ProjectionRequest {
                    name: name.to_owned(),
                    control,
                    remaining: millis(attempt.remaining).saturating_add(1),
                };
                Request::Project(Box::new(request), reply)
            };
            target.call(entity_type, timeout, request).await
        })
    }

    fn projection_samples(&self, entity_type: &str, name: &str) -> Option<Vec<Sample>> {
        let engine = &self.registered(entity_type)?.engine;
        let now = engine.wall_time();
        engine.read(|engine| engine.projection_samples(now, name))
    }

    /// Returns the shards that have been written.
    async fn read_progress(&self, entity_type: &str) -> Result<Vec<Progress>, CommandError> {
        let scan = |shard| Scan {
            shard,
            keys: ShardKey::progress(),
            limit: PAGE_LEN,
            sequence: None,
            skip: None,
        };
        let scans = (0..self.sharding().shard_count()).map(scan).collect();
        let stored = self.node().read_all(entity_type, scans, usize::MAX).await?;

        let mut shards = Vec::new();
        for (shard, records) in (0..).zip(stored) {
            if records.is_empty() {
                continue;
            }

            let [head, tail] = [ShardKey::Head, ShardKey::Tail].map(|wanted| {
                let record = records.iter().find(|(key, _)| *key == wanted.encode());
                record.map(|(_, value)| value.clone()).unwrap_or_default()
            });
            let feed = Feed::load(&head, &tail)?;

            let mut cursors = BTreeMap::new();
            for (key, value) in &records {
                if let Ok(ShardKey::Cursor(name)) = ShardKey::decode(key) {
                    let cursor = StoredCursor::decode(value).map_err(CommandError::Response)?;
                    cursors.insert(name.to_owned(), cursor);
                }
            }

            shards.push(Progress {
                shard,
                feed,
                tail,
                cursors,
            });
        }
        Ok(shards)
    }

    fn statuses<'a>(
        &'a self,
        entity_type: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ProjectionStatus>, CommandError>> {
        Box::pin(async move {
            let shards = self.read_progress(entity_type).await?;
            let names = shards
                .iter()
                .flat_map(|shard| shard.cursors.keys().cloned());
            let names: BTreeSet<_> = names.collect();
            if names.is_empty() {
                return Ok(Vec::new());
            }

            let rows = |shard: &Progress, offset| Scan {
                shard: shard.shard,
                keys: feed_from(offset),
                limit: 1,
                sequence: None,
                skip: None,
            };
            let mut statuses = Vec::new();
            for name in names {
                let next_row = |shard: &Progress| {
                    let offset = shard.cursors.get(&name).map_or(0, |cursor| cursor.offset);
                    rows(shard, offset)
                };
                let scans = shards.iter().map(next_row).collect();
                let next_rows = self.node().read_all(entity_type, scans, 1).await?;

                let mut status = ProjectionStatus {
                    entity_type: entity_type.to_owned(),
                    name: name.clone(),
                    shards: self.sharding().shard_count(),
                    ..ProjectionStatus::default()
                };
                let now = WallTime::from(self.sharding().wall_time());
                for (shard, next) in shards.iter().zip(next_rows) {
                    status
                        .add(shard, next.first(), now)
                        .map_err(CommandError::Response)?;
                }
                statuses.push(status);
            }
            Ok(statuses)
        })
    }
}

impl ProjectionStatus {
    /// Adds a shard, given the row of its feed with the next item.
    fn add(
        &mut self,
        shard: &Progress,
        next_row: Option<&(Vec<u8>, Vec<u8>)>,
        now: WallTime,
    ) -> Result<(), CodecError> {
        let cursor = shard.cursors.get(&self.name).cloned().unwrap_or_default();
        self.handled += cursor.offset;
        self.remaining += shard.feed.end.saturating_sub(cursor.offset);
        self.deleted += shard.feed.start + cursor.deletions;
        self.scanning_shards += u32::from(cursor.scanned.is_some());
        self.paused_shards += u32::from(cursor.is_paused);
        self.failing_shards += u32::from(cursor.error.is_some());
        self.error = self.error.take().or(cursor.error);

        if cursor.offset < shard.feed.end {
            let entries = match next_row {
                Some((key, value)) => decode_feed_row(key, value)?,
                None => feed_entries(&shard.tail, shard.feed.rows_end).collect(),
            };
            let unhandled = entries
                .iter()
                .filter(|(offset, entry)| offset + entry.len() > cursor.offset);
            let oldest = unhandled.map(|(_, entry)| entry.time).min();
            self.lag_ms = self.lag_ms.max(millis(now.since(oldest.unwrap_or(now))));
        }
        Ok(())
    }
}

impl<E> Clone for ProjectionRef<E> {
    fn clone(&self) -> Self {
        let runtime = self.runtime.clone();
        let name = Arc::clone(&self.name);
        let entity = PhantomData;
        Self {
            runtime,
            name,
            entity,
        }
    }
}

impl<E: DurableEntity> fmt::Debug for ProjectionRef<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProjectionRef({}/{})", E::NAME, self.name)
    }
}
