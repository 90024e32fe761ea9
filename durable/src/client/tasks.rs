//! [`TaskInfo`], and the searches of the store for tasks and for undelivered starts of sagas.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use crate::attempt::TaskState;
use crate::error::CommandError;
use crate::losses::Losses;
use crate::runtime::EntityRuntime;
use crate::runtime::resend::Target;
use crate::sagas::TYPE_PREFIX;
use crate::store::Scan;
use crate::store::records::{
    EntityKeys, MessageId, Position, Queued, ShardKey, decode, saga_starts,
};
use crate::store::task_records::{TaskKey, TaskSummary};
use crate::wire::{DEFAULT_TIMEOUT, Message, Messages, Refusal, Request, TaskAction, TaskRequest};

/// A task in the store. Times are in milliseconds since the Unix epoch.
///
/// See `docs/entities/tasks.md`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskInfo {
    /// Identifies the task in the cluster. It ends with `entity`.
    pub id: String,
    /// The type and the key of its entity, as `type/key`.
    pub entity: String,
    /// See [`Task::name`](crate::Task::name).
    pub name: String,
    /// The name of its method.
    pub kind: String,
    /// See [`Task::idempotency_key`](crate::Task::idempotency_key).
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
        let entity = format!("{entity_type}/{}", task.entity);

        Ok(Self {
            id: format!("{}@{entity}", task.position.id),
            entity,
            idempotency_key: task.idempotency_key(),
            name: task.name,
            kind: task.kind.to_string(),
            state: task.state,
            started_at_ms: task.started_at.as_millis(),
            due_at_ms: (task.state == TaskState::Pending)
                .then_some(task.position.due().as_millis()),
            ended_at_ms: task
                .state
                .has_ended()
                .then_some(task.position.due().as_millis()),
            attempts: task.attempts,
            error: task.error,
        })
    }
}

/// Splits a [`TaskInfo::id`] into the ID in its shard, and the type and the key of its entity.
fn parse_id(text: &str) -> Option<(MessageId, &str, &str)> {
    let (numbers, entity) = text.split_once('@')?;
    let (generation, counter) = numbers.split_once('-')?;
    let (entity_type, key) = entity.split_once('/')?;

    let id = MessageId {
        generation: generation.parse().ok()?,
        counter: counter.parse().ok()?,
    };
    Some((id, entity_type, key))
}

impl EntityRuntime {
    /// Returns up to `limit` tasks of the entity `key`: the pending ones by name, and then those
    /// that have ended within [`task_retention`](crate::DurableConfig::task_retention),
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
        self.list_tasks(TaskKey::failing(), limit).await
    }

    /// Like [`failing_tasks`](Self::failing_tasks), for all tasks that have not ended.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn pending_tasks(&self, limit: usize) -> Result<Vec<TaskInfo>, CommandError> {
        self.list_tasks(TaskKey::all(), limit).await
    }

    /// Like [`pending_tasks`](Self::pending_tasks), for those that a cluster which was lost in a
    /// restore may have run.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn tasks_in_doubt(&self, limit: usize) -> Result<Vec<TaskInfo>, CommandError> {
        let mut tasks = Vec::new();
        for entity_type in self.entity_types().await? {
            for (shard, _) in self.first_keys(&entity_type, TaskKey::all()).await? {
                let scans = vec![Scan::new(shard, TaskKey::all(), limit.max(1))];
                let records = self
                    .node()
                    .read_all(&entity_type, scans, usize::MAX)
                    .await?;

                for (_, value) in records.iter().flatten() {
                    if tasks.len() == limit {
                        return Ok(tasks);
                    }

                    let task: TaskSummary = decode(value).map_err(Refusal::from)?;
                    if Losses::of(self.sharding()).may_include(task.seed.earliest) {
                        tasks.push(TaskInfo::decode(&entity_type, value)?);
                    }
                }
            }
        }

        Ok(tasks)
    }

    /// Makes the task `id` due now, if it is parked or waits for its next attempt. Returns `false`
    /// if it has ended.
    ///
    /// # Errors
    ///
    /// Fails if `id` is not that of a [`TaskInfo`], or the task's entity is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the task may or may not be retried.
    pub async fn retry_task(&self, id: &str) -> Result<bool, CommandError> {
        self.control_task(id, TaskAction::Retry).await
    }

    /// Cancels the task `id`, like [`cancel_task`](crate::EntityContext::cancel_task) in a
    /// handler. Returns `false` if it has ended.
    ///
    /// # Errors
    ///
    /// Same as [`retry_task`](Self::retry_task).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the task may or may not be cancelled.
    pub async fn cancel_task(&self, id: &str) -> Result<bool, CommandError> {
        self.control_task(id, TaskAction::Cancel).await
    }

    fn control_task<'a>(
        &'a self,
        id: &'a str,
        action: TaskAction,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        Box::pin(async move {
            let (id, entity_type, key) = parse_id(id).ok_or_else(|| {
                let text = format!("{id:?} is not the ID of a task, such as 7-42@carts/ann");
                CommandError::Invalid(CodecError::new(text))
            })?;

            // Sagas take other requests, and have no tasks.
            let is_known = self.entity_types().await?.contains(entity_type);
            if !is_known || entity_type.starts_with(TYPE_PREFIX) {
                return Ok(false);
            }

            let target = Target {
                runtime: Some(self.clone()),
                key: Ok(key.into()),
            };
            let task = TaskRequest { id, action };
            let request = |_: &_, _, reply| Request::ControlTask(Box::new(task), reply);
            target.call(entity_type, DEFAULT_TIMEOUT, request).await
        })
    }

    /// Lists the tasks whose records have `keys`, in all shards.
    fn list_tasks(
        &self,
        keys: Range<Vec<u8>>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<TaskInfo>, CommandError>> {
        Box::pin(async move {
            let mut tasks = Vec::new();
            for entity_type in self.entity_types().await? {
                for (shard, _) in self.first_keys(&entity_type, keys.clone()).await? {
                    let room = limit - tasks.len();
                    if room == 0 {
                        return Ok(tasks);
                    }

                    let scans = vec![Scan::new(shard, keys.clone(), room)];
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
