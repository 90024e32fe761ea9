//! [`TaskChanges`]: the tasks that one command starts and cancels.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use smallvec::SmallVec;
use smol_str::SmolStr;

use super::context::Scope;
use super::pending_tasks::MovedTasks;
use crate::durable::engine::Counter;
use crate::durable::handle::OwnedShard;
use crate::durable::shard::commit::Commit;
use crate::durable::store::records::{EntityKeys, Position, decode};
use crate::durable::store::task_records::{StoredTask, TaskSummary};
use crate::durable::task::commits::Progress;
use crate::durable::wire::Refusal;

/// The most cancelled tasks that are read at once, which bounds the memory of their arguments.
const READ_LEN: usize = 64;

#[derive(Default)]
pub(crate) struct TaskChanges {
    /// They lack their entity and their position.
    pub(super) started: SmallVec<[StoredTask; 1]>,
    /// For each name that has changed, the index of its task in `started`, if it still has one.
    pub(super) names: BTreeMap<SmolStr, Option<usize>>,
    /// The committed tasks that had those names, once they have been read.
    cancelled: Vec<StoredTask>,
}

impl Scope {
    /// Reads the committed tasks that the command has cancelled or replaced.
    pub(super) async fn read_cancelled(
        &mut self,
        shard: &OwnedShard,
        entity: &str,
    ) -> Result<(), Refusal> {
        let Some(changes) = &mut self.changes.get_mut().task_changes else {
            return Ok(());
        };

        let names = changes.names.keys();
        let cancelled: Vec<_> = names
            .filter_map(|name| Some((name, self.pending_tasks.get(name)?)))
            .collect();

        for part in cancelled.chunks(READ_LEN) {
            let reads: Vec<_> = part
                .iter()
                .map(|(name, position)| read_task(shard, entity, name, *position))
                .collect();
            let tasks = try_join_all(reads).await?;
            changes.cancelled.extend(tasks);
        }
        Ok(())
    }

    /// Adds the records for the changed tasks to `commit`.
    pub(super) fn prepare_tasks(
        &mut self,
        shard: &OwnedShard,
        entity: &Arc<str>,
        commit: &mut Commit,
    ) -> Result<MovedTasks, Refusal> {
        let Some(changes) = self.changes.get_mut().task_changes.take() else {
            return Ok(Vec::new());
        };

        let before = self.pending_tasks.len();
        let started = changes.names.values().flatten().count();
        let count = before - changes.cancelled.len() + started;
        if count > shard.engine.config().max_tasks.max(before) {
            shard.engine.update(|engine| engine.count(Counter::Refusal));
            return Err(Refusal::Overloaded(format!(
                "the entity would have {count} tasks; use more entities, or raise `max_tasks`"
            )));
        }

        let mut positions = SmallVec::<[_; 1]>::new();
        for (index, mut task) in changes.started.into_iter().enumerate() {
            let callback = task.callback.as_ref();
            let size = task.payload.len() + callback.map_or(0, |callback| callback.command.len());
            if size > shard.settings().max_task_size() {
                return Err(Refusal::failed(format_args!(
                    "the task {:?} takes {size} bytes, but the limit is {}; pass less",
                    task.summary.name,
                    shard.settings().max_task_size()
                )));
            }

            task.summary.entity = Arc::clone(entity);
            task.summary.position.id = shard.next_id();
            positions.push(task.summary.position);

            // The same command may have cancelled or replaced the task.
            let is_current = changes.names[&*task.summary.name] == Some(index);
            if is_current {
                commit.put_task(Arc::new(task));
            } else {
                shard
                    .context()
                    .cancel_task(commit, &task, Progress::NotStarted);
            }
        }

        // The engine adds these records, because only it knows whether an attempt has begun.
        for task in &changes.cancelled {
            let mut largest = Commit::default();
            shard
                .context()
                .cancel_task(&mut largest, task, Progress::MayHaveRun);
            commit.size += largest.size;
        }
        commit.cancelled_tasks = changes.cancelled;

        let names = changes.names.into_iter();
        let moved = names.map(|(name, index)| (name, index.map(|index| positions[index])));
        Ok(moved.collect())
    }
}

/// Reads the pending task `name` of `entity`, without its arguments.
async fn read_task(
    shard: &OwnedShard,
    entity: &str,
    name: &str,
    position: Position,
) -> Result<StoredTask, Refusal> {
    let missing = || Refusal::failed(format_args!("the task {name:?} is missing from the store"));

    let summary = shard.get(EntityKeys(entity).task(name, position)).await?;
    let summary: TaskSummary = decode(&summary.ok_or_else(missing)?)?;

    let task = shard.get(summary.queue_key().encode()).await?;
    Ok(StoredTask {
        payload: Bytes::new(),
        ..decode(&task.ok_or_else(missing)?)?
    })
}
