//! How an [`EntityActor`] answers the probe of a caller's [admission](crate::admission).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::EntityActor;
use crate::wire::Response;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl EntityActor {
    /// Replies once the store has done as much as it has to do now.
    ///
    /// A task polls for that, because a notification after each read and write would slow down all
    /// commands, and the actor has the probes of other callers too.
    pub(super) fn on_probe(&self, reply: Response<()>) {
        let engine = self.shard.engine.clone();
        let partition = engine.node.partitions.of_shard(self.shard.number());
        let goal = engine.read(|engine| engine.requested_work(partition));
        let started_at = Instant::now();

        self.host.runtime.system().spawn_task(async move {
            while reply.is_awaited() {
                if engine.read(|engine| engine.has_finished(partition, goal)) {
                    reply.send(Ok(()));
                    return;
                }
                sleep(MIN_POLL_INTERVAL.max(started_at.elapsed() / 8)).await;
            }
        });
    }
}
