//! Lets what was published reach the peers before the node leaves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::remote::node::Shared;

/// How long a node waits for its outboxes. With the wait for a silent peer that follows, this stays
/// within the time that a shutdown gives the node.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it then waits for the rest to become dead letters, which takes no round trip.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

/// A node leaves once, so it polls, and no message pays for a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Shared {
    /// Waits until the outboxes are empty. What is left at the timeout becomes dead letters when
    /// the connections close.
    pub(in crate::remote::node) async fn flush_outboxes(&self) {
        self.wait_for_outboxes(FLUSH_TIMEOUT).await;
    }

    /// Waits until what was left in the outboxes is counted, because the process may then exit.
    pub(in crate::remote::node) async fn count_unsent(&self) {
        self.wait_for_outboxes(COUNT_TIMEOUT).await;
    }

    async fn wait_for_outboxes(&self, limit: Duration) {
        let queued = &self.system.environment().totals.in_outboxes;
        let started_at = Instant::now();
        while queued.load(Ordering::Acquire) > 0 && started_at.elapsed() < limit {
            sleep(POLL_INTERVAL).await;
        }
    }
}
