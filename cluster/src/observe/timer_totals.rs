//! Reads the totals of the durable timers, for the metrics and the dashboard.

use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::node::CHECK_TIMEOUT;
use crate::timers::TimerTotals;

impl Cluster {
    /// Returns the totals of all timers, or `None` if the log does not answer in time.
    pub(super) async fn timer_totals(&self) -> Option<TimerTotals> {
        let read = async {
            let log = self.services().await.ok()?.timers;
            TimerTotals::read(&log, self.system()).await
        };
        timeout(CHECK_TIMEOUT, read).await.ok()?
    }
}
