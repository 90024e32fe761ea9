//! How an [`EntityActor`] takes a [snapshot](crate::entity::activation::snapshots) that a retention
//! is waiting for.

use super::EntityActor;
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{Position, ShardKey};
use crate::wire::Refusal;

impl EntityActor {
    /// Handles the entry at `position` of the queue.
    pub(super) async fn on_snapshot_due(&mut self, position: Position) -> Result<(), Refusal> {
        let entry = ShardKey::Queue(position).encode();
        // A repeat must not schedule a second entry.
        if self.shard.get(entry.clone()).await?.is_none() {
            return Ok(());
        }

        let mut last = Commit::default();
        last.delete(entry);

        match self.take_activation().await {
            Ok(mut activation) => {
                for commit in activation.take_deferred_snapshot(&self.host, &self.key) {
                    self.last_write = AwaitedWrite::Sequence(self.shard.add_to_write(commit)?);
                }
                self.activation = Some(activation);
            }
            // A later release may be able to load it.
            Err(Refusal::Failed(_)) => self.shard.schedule_snapshot(&mut last, &self.key),
            Err(refusal) => return Err(refusal),
        }

        // A shard's writes are applied in order, so the entry stays until the snapshot is stored.
        self.last_write = AwaitedWrite::Sequence(self.shard.add_to_write(last)?);
        Ok(())
    }
}
