//! How a node answers the probe of a caller's [admission](crate::admission).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::owned_shard::OwnedShard;
use crate::wire::Response;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl OwnedShard {
    /// Returns a future that sends `answer` once the store has done as much as it has to do now.
    ///
    /// It polls for that, because a notification after each read and write would slow down all
    /// commands.
    pub(crate) fn answer_probe<T>(self, reply: Response<T>, answer: T) -> impl Future<Output = ()> {
        let partition = self.engine.node.partitions.of_shard(self.number());
        let goal = self.engine.read(|engine| engine.requested_work(partition));
        let started_at = Instant::now();

        async move {
            while reply.is_awaited() {
                if self
                    .engine
                    .read(|engine| engine.has_finished(partition, goal))
                {
                    reply.send(Ok(answer));
                    return;
                }
                sleep(MIN_POLL_INTERVAL.max(started_at.elapsed() / 8)).await;
            }
        }
    }
}
