//! How an [`EntityActor`] retries or cancels one of its tasks for an operator.

use super::EntityActor;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{EntityKeys, MessageId, decode, successor};
use crate::store::task_records::{StoredTask, TaskSummary};
use crate::wire::{Refusal, TaskAction, TaskRequest};

const PAGE_LEN: usize = 256;

impl EntityActor {
    /// Returns whether the task is pending. It runs no user code, which may be what fails.
    pub(super) async fn on_task_request(&mut self, request: TaskRequest) -> Result<bool, Refusal> {
        self.enter().await?;
        self.flush().await?;

        let Some(task) = self.find_task(request.id).await? else {
            return Ok(false);
        };
        // The pending tasks in memory are about to differ from the stored ones.
        self.activation = None;

        match request.action {
            TaskAction::Retry => self.retry_task(&task)?,
            TaskAction::Cancel => self.commit_records(|this, commit| {
                let progress = this.host.engine.earlier_progress(&task.summary);
                let context = this.shard.context();
                context.request_cancellation(commit, task, progress);
                Ok(())
            })?,
        }
        Ok(true)
    }

    fn retry_task(&mut self, task: &StoredTask) -> Result<(), Refusal> {
        let engine = &self.host.engine;
        let now = engine.now();
        let ownership = self.shard.ownership;

        if let Some(sequence) = engine.update(|engine| engine.retry_task(now, ownership, task))? {
            self.last_write = AwaitedWrite::Sequence(sequence);
        }
        Ok(())
    }

    /// Reads the pending task `id`. The entity's commits must be acknowledged.
    async fn find_task(&mut self, id: MessageId) -> Result<Option<StoredTask>, Refusal> {
        let [mut keys, _] = EntityKeys(&self.key).task_ranges();
        loop {
            let page = self.shard.scan(keys.clone(), PAGE_LEN).await?;
            for (key, value) in &page.records {
                keys.start = successor(key);

                let summary: TaskSummary = decode(value)?;
                if summary.position.id == id {
                    let task = self.shard.get(summary.queue_key().encode()).await?;
                    return Ok(task.as_deref().map(decode).transpose()?);
                }
            }

            if !page.has_more {
                return Ok(None);
            }
        }
    }
}
