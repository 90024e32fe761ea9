//! [`TaskChanges`]: the tasks that one command starts and cancels.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use smallvec::SmallVec;
use smol_str::SmolStr;

use super::context::Scope;
use super::pending_tasks::MovedTasks;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::state::Ownership;
use crate::durable::store::task_records::StoredTask;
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
        host: &HostedType,
        ownership: Ownership,
        entity: &str,
    ) -> Result<(), Refusal> {
        let Some(changes) = &mut self.changes.get_mut().task_changes else {
            return Ok(());
        };
        let names = changes.names.keys();
        let cancelled: Vec<_> = names
            .filter_map(|it| Some((it, self.pending_tasks.get(it)?)))
            .collect();
        for part in cancelled.chunks(READ_LEN) {
            let reads = part
                .iter()
                .map(|(name, at)| host.read_task(ownership, entity, name, *at));
            changes
                .cancelled
                .extend(try_join_all(reads.collect::<Vec<_>>()).await?);
        }
        Ok(())
    }

    /// Adds the records for the changed tasks to `commit`.
    pub(super) fn prepare_tasks(
        &mut self,
        host: &HostedType,
        ownership: Ownership,
        entity: &Arc<str>,
        commit: &mut Commit,
    ) -> Result<MovedTasks, Refusal> {
        let Some(changes) = self.changes.get_mut().task_changes.take() else {
            return Ok(Vec::new());
        };
        let before = self.pending_tasks.len();
        let count = before - changes.cancelled.len() + changes.names.values().flatten().count();
        if count > host.config.max_tasks.max(before) {
            host.state.lock().counters.refusals += 1;
            return Err(Refusal::Overloaded(format!(
                "the entity would have {count} tasks; use more entities, or raise `max_tasks`"
            )));
        }
        let mut positions = SmallVec::<[_; 1]>::new();
        for (index, mut task) in changes.started.into_iter().enumerate() {
            let size = task.payload.len() + task.callback.as_ref().map_or(0, |it| it.command.len());
            if size > host.max_task_size() {
                return Err(Refusal::failed(format_args!(
                    "the task {:?} takes {size} bytes, but the limit is {}; pass less",
                    task.summary.name,
                    host.max_task_size()
                )));
            }
            task.summary.entity = Arc::clone(entity);
            task.summary.position.id = host.next_id(ownership);
            positions.push(task.summary.position);
            match changes.names[&*task.summary.name] == Some(index) {
                true => commit.put_task(Arc::new(task)),
                false => host.add_cancellation(commit, ownership, &task, false),
            }
        }
        for task in &changes.cancelled {
            let mut largest = Commit::default();
            host.add_cancellation(&mut largest, ownership, task, true);
            commit.size += largest.size;
        }
        commit.cancelled_tasks = changes.cancelled;
        let names = changes.names.into_iter();
        Ok(names
            .map(|(name, index)| (name, index.map(|it| positions[it])))
            .collect())
    }
}
