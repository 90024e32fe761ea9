//! Lets what was published reach the peers before the node leaves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::remote::node::Shared;

/// How long a node waits for its outboxes. With the wait for a silent peer that follows, this stays
/// within the time that a shutdown gives the node.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A node leaves once, so it polls, and no message pays for a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Shared {
    /// Waits until the outboxes are empty. What is left at the timeout becomes dead letters when
    /// the connections close.
    pub(in crate::remote::node) async fn flush_outboxes(&self) {
        let queued = &self.system.environment().totals.in_outboxes;
        let started_at = Instant::now();
        while queued.load(Ordering::Acquire) > 0 && started_at.elapsed() < FLUSH_TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }
    }
}
