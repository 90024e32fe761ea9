//! How [`Sharding`] pauses and resumes the timers, tasks and sagas of the cluster.

use greenroom_protocols_core::sharding::{Pause, PauseReason, ShardMapCommand};
use tokio::time::timeout;

use super::handle::Sharding;
use super::wall_clock::to_millis;
use crate::replicated_log::ProposeError;

impl Sharding {
    /// Pauses the timers, tasks and sagas of all nodes, until [`resume`](Self::resume). That lasts
    /// across restarts. Attempts that have begun finish, and calls and messages are handled.
    ///
    /// It returns once this node has paused. The others follow within a tenth of a lease.
    ///
    /// # Errors
    ///
    /// Fails if the log of the shard map is unavailable, or this node has no replica of it. The
    /// work may then be paused all the same.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the work may or may not be paused.
    pub async fn pause(&self) -> Result<(), ProposeError> {
        self.change_pause(ShardMapCommand::Pause).await
    }

    /// Ends a pause, whether an operator or a restore has begun it.
    ///
    /// # Errors
    ///
    /// Same as [`pause`](Self::pause).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the work may or may not be resumed.
    pub async fn resume(&self) -> Result<(), ProposeError> {
        let now = u64::try_from(to_millis(self.wall_time())).unwrap_or(0);
        self.change_pause(ShardMapCommand::Resume(now)).await
    }

    /// Returns why work is paused, as of this node's last renewal.
    #[must_use]
    pub fn pause_reason(&self) -> Option<PauseReason> {
        self.granted_pause()?.reason
    }

    /// Returns whether work must wait, which it also does until this node has had a lease.
    #[doc(hidden)]
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let pause = self.granted_pause();
        pause.is_none_or(|pause| pause.reason.is_some())
    }

    /// Waits while work [is paused](Self::is_paused).
    #[doc(hidden)]
    pub async fn resumed(&self) {
        // The first check spares the usual case a registration.
        if self.is_paused() {
            self.wait_until(|| !self.is_paused()).await;
        }
    }

    /// Returns the state of the pause, unless this node has not had a lease yet.
    #[doc(hidden)]
    #[must_use]
    pub fn granted_pause(&self) -> Option<Pause> {
        self.routing.region.lock().pause()
    }

    async fn change_pause(
        &self,
        command: ShardMapCommand<super::MemberId>,
    ) -> Result<(), ProposeError> {
        let log = self.log.as_ref().ok_or(ProposeError::NoLeader)?;
        let applied = log.propose(&command).await?;
        debug_assert!(applied.is_ok(), "these commands are never rejected");

        let should_pause = command == ShardMapCommand::Pause;
        let learned = self.wait_until(|| self.is_paused() == should_pause);
        timeout(self.routing.lease_duration(), learned)
            .await
            .map_err(|_| ProposeError::Unknown)
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        loop {
            let changed = self.routes_changed();
            if condition() {
                return;
            }
            changed.await;
        }
    }
}
