//! [`TaskInfo`], and the searches of the store for tasks and for undelivered starts of sagas.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::durable::attempt::TaskState;
use crate::durable::error::CommandError;
use crate::durable::runtime::EntityRuntime;
use crate::durable::sagas::TYPE_PREFIX;
use crate::durable::store::Scan;
use crate::durable::store::records::{EntityKeys, Position, Queued, ShardKey, decode, saga_starts};
use crate::durable::store::task_records::{TaskKey, TaskSummary};
use crate::durable::wire::{Message, Messages, Refusal};

/// A task in the store. Times are in milliseconds since the Unix epoch.
///
/// See `docs/protocols/durable.md#tasks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskInfo {
    /// The type and the key of its entity, as `type/key`.
    pub entity: String,
    /// The name that the entity has given it.
    pub name: String,
    /// The name of its method.
    pub kind: String,
    /// See [`Task::idempotency_key`](crate::durable::Task::idempotency_key).
    pub idempotency_key: String,
    /// Whether and how it has ended.
    pub state: TaskState,
    /// When it was committed.
    pub started_at_ms: u64,
    /// When its next attempt is due, if it is pending.
    pub due_at_ms: Option<u64>,
    /// When it has ended.
    pub ended_at_ms: Option<u64>,
    /// The number of attempts that have ended.
    pub attempts: u32,
    /// The first 500 bytes of its last error.
    pub error: Option<String>,
}

impl TaskInfo {
    fn decode(entity_type: &str, value: &[u8]) -> Result<Self, Refusal> {
        let task: TaskSummary = decode(value)?;
        let is_pending = task.state == TaskState::Pending;

        Ok(Self {
            entity: format!("{entity_type}/{}", task.entity),
            idempotency_key: task.idempotency_key(entity_type),
            name: task.name,
            kind: task.kind.to_string(),
            state: task.state,
            started_at_ms: task.started_at,
            due_at_ms: is_pending.then_some(task.position.due),
            ended_at_ms: (!is_pending).then_some(task.position.due),
            attempts: task.attempts,
            error: task.error,
        })
    }
}

impl EntityRuntime {
    /// Returns up to `limit` tasks of the entity `key`: the pending ones by name, and then those
    /// that have ended within [`task_retention`](crate::durable::DurableConfig::task_retention),
    /// the latest first.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn tasks_of(
        &self,
        entity_type: &str,
        key: &str,
        limit: usize,
    ) -> Result<Vec<TaskInfo>, CommandError> {
        let shard = self.sharding().shard_of(key);
        let scans = EntityKeys(key)
            .task_ranges()
            .map(|keys| Scan::new(shard, keys, limit.max(1)));
        self.read_tasks(entity_type, scans.into(), limit).await
    }

    /// Returns up to `limit` pending tasks whose last attempt has failed, of all nodes and types.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn failing_tasks(&self, limit: usize) -> Result<Vec<TaskInfo>, CommandError> {
        self.failing_tasks_boxed(limit).await
    }

    fn failing_tasks_boxed(
        &self,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<TaskInfo>, CommandError>> {
        Box::pin(async move {
            let mut tasks = Vec::new();
            for entity_type in self.entity_types().await? {
                for (shard, _) in self.first_keys(&entity_type, TaskKey::failing()).await? {
                    let room = limit - tasks.len();
                    if room == 0 {
                        return Ok(tasks);
                    }

                    let scans = vec![Scan::new(shard, TaskKey::failing(), room)];
                    tasks.extend(self.read_tasks(&entity_type, scans, room).await?);
                }
            }

            Ok(tasks)
        })
    }

    fn read_tasks<'a>(
        &'a self,
        entity_type: &'a str,
        scans: Vec<Scan>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<TaskInfo>, CommandError>> {
        Box::pin(async move {
            let records = self.node().read_all(entity_type, scans, limit).await?;

            let records = records.iter().flatten().take(limit);
            records
                .map(|(_, value)| Ok(TaskInfo::decode(entity_type, value)?))
                .collect()
        })
    }

    /// Returns the first of `keys` in each shard that has any. Those of sagas are not searched.
    async fn first_keys(
        &self,
        entity_type: &str,
        keys: Range<Vec<u8>>,
    ) -> Result<Vec<(u32, Vec<u8>)>, CommandError> {
        if entity_type.starts_with(TYPE_PREFIX) {
            return Ok(Vec::new());
        }

        let scans = (0..self.sharding().shard_count())
            .map(|shard| Scan::new(shard, keys.clone(), 1))
            .collect();
        let records = self.node().read_all(entity_type, scans, 1).await?;

        let first_keys = (0..).zip(records).filter_map(|(shard, records)| {
            let (key, _) = records.into_iter().next()?;
            Some((shard, key))
        });
        Ok(first_keys.collect())
    }

    /// Returns a start of the saga `id` that an entity has committed and not yet delivered, after
    /// the type of that entity.
    pub(crate) async fn undelivered_start(
        &self,
        name: &str,
        id: &str,
    ) -> Result<Option<(Arc<str>, Messages)>, CommandError> {
        for entity_type in self.entity_types().await? {
            for (shard, key) in self.first_keys(&entity_type, saga_starts(name, id)).await? {
                let Some((_, position)) = Position::split_off(&key) else {
                    continue;
                };

                let scans = vec![Scan::of_key(shard, ShardKey::Queue(position).encode())];
                for (_, value) in self.node().read_all(&entity_type, scans, 1).await?.concat() {
                    let entry: Queued = decode(&value).map_err(Refusal::from)?;
                    let Queued::Message {
                        sender,
                        since,
                        body,
                        ..
                    } = entry
                    else {
                        continue;
                    };

                    let messages = vec![Message {
                        position,
                        since,
                        body,
                    }];
                    return Ok(Some((entity_type.into(), Messages { sender, messages })));
                }
            }
        }

        Ok(None)
    }
}
