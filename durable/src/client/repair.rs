//! [`EntityInfo`], and how an operator inspects, rebuilds and deletes one entity.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::tasks::TaskInfo;
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::resend::Target;
use crate::sagas::TYPE_PREFIX;
use crate::schedule::Repeat;
use crate::store::Scan;
use crate::store::records::{EntityKeys, Position, Queued, ShardKey, StoredSnapshot, decode};
use crate::wire::{DEFAULT_TIMEOUT, Follow, Repair, Request, Updates};

/// How long a caller waits for a repair. The admin API must respond within 60 s.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(45);

/// The most timers, and the most tasks, that are listed. By default, no more can be pending.
const MAX_LISTED: usize = 1_000;

/// The largest snapshot that is returned, because its JSON takes many times as much memory.
const MAX_SNAPSHOT_SIZE: usize = 8 << 20;

/// One entity, as [`EntityRuntime::inspect_entity`] returns it. The parts are read one after the
/// other, so a command can run in between.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EntityInfo<Record> {
    /// Why the current state is not shown: the entity cannot be loaded, has not answered within
    /// 5 s, or has over 4 MB.
    pub error: Option<String>,
    /// The number of the last event or change that `state` includes, or 0 without a state.
    pub revision: u64,
    /// The current state. After an `error`, it is the stored snapshot, if there is an intact one of
    /// up to 8 MiB.
    pub state: Option<Record>,
    /// Up to 1,000 timers, by name.
    pub timers: Vec<TimerInfo<Record>>,
    /// Up to 1,000 tasks, as from [`EntityRuntime::tasks_of`].
    pub tasks: Vec<TaskInfo>,
    /// Whether the entity has more timers or tasks than these.
    pub is_truncated: bool,
}

/// A timer in an [`EntityInfo`].
///
/// See `docs/entities/entities.md#timers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimerInfo<Record> {
    /// The name that the entity has given it.
    pub name: String,
    /// When its next tick is due, in milliseconds since the Unix epoch.
    pub due_at_ms: u64,
    /// How it repeats, such as `every 60s` or `30 2 * * * in Europe/Berlin`.
    pub repeat: Option<String>,
    /// The handler and its arguments.
    pub command: Record,
}

impl EntityRuntime {
    /// Returns the state, the timers and the tasks of the entity `key`, on any node. It activates
    /// the entity. `convert` gets the state and each command as a record of the
    /// [codec](greenroom::codec).
    ///
    /// ```
    /// # use greenroom::unstable::durable::EntityRuntime;
    /// # async fn demo(runtime: EntityRuntime) -> greenroom::ActorResult {
    /// let cart = runtime.inspect_entity("carts", "ann", <[u8]>::to_vec).await?;
    /// if cart.error.is_some() {
    ///     runtime.rebuild_entity("carts", "ann").await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`CommandError::Invalid`] if the type is unknown, or the entity has no state, timer
    /// or pending task. Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it does not change the entity.
    pub async fn inspect_entity<Record>(
        &self,
        entity_type: &str,
        key: &str,
        convert: fn(&[u8]) -> Record,
    ) -> Result<EntityInfo<Record>, CommandError> {
        let info = self.stored_entity(entity_type, key).inspect().await?;

        let timers = info.timers.into_iter().map(|timer| TimerInfo {
            name: timer.name,
            due_at_ms: timer.due_at_ms,
            repeat: timer.repeat,
            command: convert(&timer.command),
        });
        Ok(EntityInfo {
            error: info.error,
            revision: info.revision,
            state: info.state.as_deref().map(convert),
            timers: timers.collect(),
            tasks: info.tasks,
            is_truncated: info.is_truncated,
        })
    }

    /// Rebuilds the state of the entity `key` from its events, with the release of the node that
    /// owns it. Its timers and tasks stay. Subscribers that are waiting for a change get the new
    /// state.
    ///
    /// See `docs/entities/events.md#rebuilding-a-state`.
    ///
    /// # Errors
    ///
    /// Fails like [`inspect_entity`](Self::inspect_entity). Returns [`CommandError::Failed`] and
    /// changes nothing if the history is incomplete or cannot be applied. After 45 s it returns
    /// [`CommandError::Unknown`], and a replay that has begun continues.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entity may or may not be rebuilt.
    pub async fn rebuild_entity(&self, entity_type: &str, key: &str) -> Result<(), CommandError> {
        self.stored_entity(entity_type, key).rebuild().await
    }

    /// Deletes the entity `key` as its handlers could, even if it cannot be loaded.
    ///
    /// See `docs/entities/entities.md#deletion`.
    ///
    /// # Errors
    ///
    /// Fails like [`inspect_entity`](Self::inspect_entity), or if the entity does not answer within
    /// 45 s. Unless `force` is set, returns [`CommandError::Failed`] if it can be loaded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entity may or may not be deleted.
    pub async fn delete_entity(
        &self,
        entity_type: &str,
        key: &str,
        force: bool,
    ) -> Result<(), CommandError> {
        self.stored_entity(entity_type, key).delete(force).await
    }

    fn stored_entity<'a>(&'a self, entity_type: &'a str, key: &'a str) -> StoredEntity<'a> {
        StoredEntity {
            runtime: self,
            entity_type,
            keys: EntityKeys(key),
            shard: self.sharding().shard_of(key),
        }
    }
}

#[derive(Clone, Copy)]
struct StoredEntity<'a> {
    runtime: &'a EntityRuntime,
    entity_type: &'a str,
    keys: EntityKeys<'a>,
    shard: u32,
}

impl<'a> StoredEntity<'a> {
    fn inspect(self) -> BoxFuture<'a, Result<EntityInfo<Vec<u8>>, CommandError>> {
        Box::pin(async move {
            let target = self.find().await?;

            let follow = Follow {
                after: None,
                waiter: None,
            };
            let request = |_: &_, _, reply| Request::Follow(Box::new(follow), reply);
            let answer = target
                .call(self.entity_type, DEFAULT_TIMEOUT, request)
                .await;

            let (state, error) = match answer {
                Ok(Updates::State(revision, state)) => (Some((revision, state.into())), None),
                Ok(_) => (None, Some("the entity has sent no state".to_owned())),
                Err(CommandError::Failed(cause)) => (self.snapshot().await?, Some(cause)),
                Err(error) => {
                    let cause = format!("the entity does not answer: {error}");
                    (self.snapshot().await?, Some(cause))
                }
            };
            let (revision, state) = state.unzip();

            // One more than is listed shows whether there are further ones.
            let limit = MAX_LISTED + 1;
            let mut timers = self.timers(limit).await?;
            let mut tasks = self
                .runtime
                .tasks_of(self.entity_type, self.keys.0, limit)
                .await?;

            let is_truncated = timers.len().max(tasks.len()) > MAX_LISTED;
            timers.truncate(MAX_LISTED);
            tasks.truncate(MAX_LISTED);

            Ok(EntityInfo {
                error,
                revision: revision.unwrap_or(0),
                state,
                timers,
                tasks,
                is_truncated,
            })
        })
    }

    fn rebuild(self) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let target = self.find().await?;
            self.repair(target, Repair::Rebuild).await
        })
    }

    fn delete(self, is_forced: bool) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let target = self.find().await?;
            let last_deletion = self
                .runtime
                .last_deletion(self.entity_type, self.keys.0)
                .await?;

            let repair = Repair::Delete {
                last_deletion,
                is_forced,
            };
            self.repair(target, repair).await
        })
    }

    async fn repair(self, target: Target, repair: Repair) -> Result<(), CommandError> {
        let request = |_: &_, _, reply| Request::Repair(Box::new(repair), reply);
        target.call(self.entity_type, REPAIR_TIMEOUT, request).await
    }

    /// Fails unless the entity exists, so that a mistyped key does not look like a success.
    async fn find(self) -> Result<Target, CommandError> {
        let Self {
            runtime,
            entity_type,
            keys,
            shard,
        } = self;
        runtime.check_address(entity_type, keys.0).await?;

        let listing = Scan::of_key(shard, keys.listing());
        let work = Scan::new(shard, keys.state().start..keys.marks(), 1);
        let records = runtime
            .node()
            .read_all(entity_type, vec![listing, work], 1)
            .await?;

        // Sagas take other requests.
        let is_saga = entity_type.starts_with(TYPE_PREFIX);
        let is_absent = records.iter().all(Vec::is_empty);
        if is_saga || is_absent {
            let text = format!(
                "the entity {entity_type}/{} has no state, timer or task",
                keys.0
            );
            return Err(CommandError::Invalid(CodecError::new(text)));
        }

        Ok(Target {
            runtime: Some(runtime.clone()),
            key: Ok(keys.0.into()),
        })
    }

    async fn get(self, key: Vec<u8>) -> Result<Option<Vec<u8>>, CommandError> {
        self.runtime
            .node()
            .read_one(self.entity_type, self.shard, key)
            .await
    }

    /// Returns the revision and the state of the snapshot.
    async fn snapshot(self) -> Result<Option<(u64, Vec<u8>)>, CommandError> {
        let record = self.get(self.keys.snapshot()).await?;
        let Some(Ok(snapshot)) = record.as_deref().map(decode::<StoredSnapshot<'_>>) else {
            return Ok(None);
        };

        let mut state = snapshot.state.to_vec();
        for index in 0..snapshot.parts {
            match self.get(self.keys.part(snapshot.revision, index)).await? {
                Some(part) if state.len() + part.len() <= MAX_SNAPSHOT_SIZE => state.extend(part),
                _ => return Ok(None),
            }
        }

        Ok(Some((snapshot.revision, state)))
    }

    async fn timers(self, limit: usize) -> Result<Vec<TimerInfo<Vec<u8>>>, CommandError> {
        let [tasks, _] = self.keys.task_ranges();
        let names = Scan::new(self.shard, self.keys.state().start..tasks.start, limit);
        let names = self
            .runtime
            .node()
            .read_all(self.entity_type, vec![names], limit)
            .await?;

        let entries = names.iter().flatten().take(limit).filter_map(|(key, _)| {
            let key = ShardKey::Queue(Position::split_off(key)?.1).encode();
            Some(Scan::of_key(self.shard, key))
        });
        let entries = self
            .runtime
            .node()
            .read_all(self.entity_type, entries.collect(), 1);

        let mut timers = Vec::new();
        for (_, entry) in entries.await?.into_iter().flatten() {
            if let Queued::Message { body, .. } = decode(&entry).map_err(CommandError::Response)?
                && let Some(timer) = &body.timer
            {
                timers.push(TimerInfo {
                    name: timer.name.clone(),
                    due_at_ms: timer.scheduled.as_millis(),
                    repeat: timer.repeat.as_ref().map(describe),
                    command: body.payload.to_vec(),
                });
            }
        }

        Ok(timers)
    }
}

fn describe(repeat: &Repeat) -> String {
    match repeat {
        Repeat::Every(period) => format!("every {:?}", Duration::from_millis(*period)),
        Repeat::Cron(expression, zone) => format!("{expression} in {zone}"),
    }
}
