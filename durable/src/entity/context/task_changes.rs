//! [`TaskChanges`]: the tasks that one command starts and cancels.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use smallvec::SmallVec;
use smol_str::SmolStr;

use super::Scope;
use super::causes::{Cause, Identity};
use crate::engine::Counter;
use crate::entity::activation::pending_tasks::MovedTasks;
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::store::records::{EntityKeys, MessageId, Position, decode};
use crate::store::task_records::{StoredTask, TaskSummary};
use crate::wire::Refusal;

/// The most cancelled tasks that are read at once, which bounds the memory of their arguments.
const READ_LEN: usize = 64;

/// For each name that has changed, the index of its new task, if it still has one.
type TaskNames = BTreeMap<SmolStr, Option<usize>>;

#[derive(Default)]
pub(crate) struct TaskChanges {
    /// They are not [identified](identify) yet, so the name of one without a name is empty.
    pub(crate) started: SmallVec<StoredTask, 1>,
    pub(super) names: TaskNames,
    /// The committed tasks that had those names, once they have been read.
    cancelled: Vec<StoredTask>,
}

impl Scope {
    /// Reads the committed tasks that the command has cancelled or replaced.
    pub(crate) async fn read_cancelled(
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
    pub(crate) fn prepare_tasks(
        &mut self,
        shard: &OwnedShard,
        entity: &Arc<str>,
        cause: &mut Cause<'_>,
        commit: &mut Commit,
    ) -> Result<MovedTasks, Refusal> {
        let Some(changes) = self.changes.get_mut().task_changes.take() else {
            return Ok(Vec::new());
        };
        changes.check_count(shard, self.pending_tasks.len())?;

        let TaskChanges {
            started,
            names,
            cancelled,
        } = *changes;
        let ended = names.iter().filter(|(_, index)| index.is_none());
        let mut moved: MovedTasks = ended.map(|(name, _)| (name.clone(), None)).collect();

        for (index, mut task) in started.into_iter().enumerate() {
            let is_current = is_current(&names, &task, index);
            identify(&mut task, entity, shard.next_id(), cause);
            check_size(shard, &task)?;

            if is_current {
                let summary = &task.summary;
                moved.push((summary.name.as_str().into(), Some(summary.position)));
                commit.put_task(Arc::new(task));
            } else {
                let progress = shard.engine.earlier_progress(&task.summary);
                shard.context().cancel_task(commit, &task, progress);
            }
        }

        for task in cancelled {
            let progress = shard.engine.earlier_progress(&task.summary);
            shard.context().request_cancellation(commit, task, progress);
        }
        Ok(moved)
    }
}

impl TaskChanges {
    /// Fails unless the entity, which has `before` tasks, has room for the new ones.
    fn check_count(&self, shard: &OwnedShard, before: usize) -> Result<(), Refusal> {
        let started = self.started.iter().enumerate();
        let started = started.filter(|(index, task)| is_current(&self.names, task, *index));
        let started = started.count();

        // An entity that is above a lowered limit can still replace its tasks.
        let limit = shard.engine.config().max_tasks;
        let count = before - self.cancelled.len() + started;
        if count <= limit.max(before) {
            return Ok(());
        }

        if started > limit {
            return Err(Refusal::failed(format_args!(
                "the command starts {started} tasks, but `max_tasks` is {limit}; raise that, or \
                 start them in parts"
            )));
        }

        shard.engine.update(|engine| engine.count(Counter::Refusal));
        Err(Refusal::Overloaded(format!(
            "the entity would have {count} tasks; use more entities, or raise `max_tasks`"
        )))
    }
}

/// Returns whether the command that has started `task` as number `index` has not cancelled it.
pub(super) fn is_current(names: &TaskNames, task: &StoredTask, index: usize) -> bool {
    let name = &*task.summary.name;
    name.is_empty() || names[name] == Some(index)
}

/// Gives a new task its entity, its ID, its idempotency key, and a name if it has none.
fn identify(task: &mut StoredTask, entity: &Arc<str>, id: MessageId, cause: &mut Cause<'_>) {
    let summary = &mut task.summary;
    let derived = cause.derive(|| Identity::of_task(summary));

    summary.seed = derived.unwrap_or_else(|| cause.unique(id, summary.started_at));
    summary.entity = Arc::clone(entity);
    summary.position.id = id;
    if summary.name.is_empty() {
        summary.name = format!("#{id}");
    }

    if let Some(callback) = &mut task.callback {
        callback.bind(id, summary.seed);
    }
}

fn check_size(shard: &OwnedShard, task: &StoredTask) -> Result<(), Refusal> {
    let callback = task.callback.as_ref();
    let size = task.payload.len() + callback.map_or(0, |callback| callback.command.len());
    let limit = shard.settings().max_task_size();
    if size > limit {
        return Err(Refusal::failed(format_args!(
            "the task `{}` takes {size} bytes, but the limit is {limit}; pass less",
            task.summary.kind
        )));
    }

    Ok(())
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
