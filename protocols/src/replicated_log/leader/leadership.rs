//! [`Leadership`]: time-limited proof that this node is the leader.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, select};
use greenroom::poll_gate::PollGate;
use greenroom_protocols_core::raft::GroupId;
use greenroom_protocols_core::{Epoch, Fenced};
use tokio::time::{Instant, sleep_until};

use super::lease::{LeaderLease, Work};

/// How long a singleton or a leader's task waits for the renewal of an expired lease. It outlasts
/// the restart of a database, in which no other leader can be elected.
pub(super) const MAX_LAPSE: Duration = Duration::from_secs(10);

/// A handle to one term of this node's leadership. While its lease is valid, no other node can be
/// the leader.
///
/// Each use checks the lease against the clock, so a process that was paused for a minute sees that
/// the lease has expired. The process can still be paused right after a check, and the clock stops
/// while the host is suspended, as it does in some paused virtual machines. Therefore send the
/// [epoch](Self::epoch) as a fencing token with every external effect, and let the receiver compare
/// it with the highest epoch that it has seen.
#[derive(Debug, Clone)]
pub struct Leadership {
    epoch: Epoch<GroupId>,
    lease: Arc<LeaderLease>,
    /// Whether this handle or one of its clones has told its user that the lease is not valid.
    has_reported_loss: Arc<AtomicBool>,
}

impl LeaderLease {
    /// Returns the current leadership, if the lease is valid.
    pub(crate) fn leadership(self: &Arc<Self>) -> Option<Leadership> {
        let (epoch, expires_at) = self.tenure()?;
        (Instant::now() < expires_at).then(|| Leadership {
            epoch,
            lease: Arc::clone(self),
            has_reported_loss: Arc::default(),
        })
    }
}

impl Leadership {
    /// Returns the epoch (fencing token) of this leadership, or `None` if it has ended or its lease
    /// has expired.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<GroupId>> {
        if self.is_valid() {
            return Some(self.epoch);
        }

        self.has_reported_loss.store(true, Ordering::Relaxed);
        None
    }

    /// Attaches this leader's fencing token to `value`, or returns `None` if the leadership is no
    /// longer valid. A [`FenceGuard`](greenroom_protocols_core::FenceGuard) at the receiver rejects
    /// the value once it has seen the token of a later leader.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, GroupId>> {
        Some(Fenced::new(self.epoch()?, value))
    }

    /// Waits until this leadership ends or its lease expires.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn lost(&self) {
        self.lost_for(Duration::ZERO).await;
        self.has_reported_loss.store(true, Ordering::Relaxed);
    }

    /// Waits until this node begins to stop gracefully. It is still the leader then, and its tasks
    /// have the system's [`stop_grace`](greenroom::System::stop_grace) to finish.
    ///
    /// A task that repeats its work waits for this between two rounds, and then returns.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn stopping(&self) {
        self.lease.root().must_stop(Work::Task).await;
    }

    /// Waits until this node steps down, or its lease has been expired for `grace_period`. An
    /// expired lease can still be extended within the same term.
    pub(crate) async fn lost_for(&self, grace_period: Duration) {
        loop {
            let changed = self.lease.changed();
            let deadline = self.expires_at().map(|time| time + grace_period);
            let Some(deadline) = deadline.filter(|deadline| Instant::now() < *deadline) else {
                return;
            };

            select(pin!(sleep_until(deadline)), pin!(changed)).await;
        }
    }

    /// Waits until this node steps down, however long its lease is expired.
    pub(super) async fn ended(&self) {
        self.lease.wait_until(|| self.expires_at().is_none()).await;
    }

    pub(super) fn has_reported_loss(&self) -> bool {
        self.has_reported_loss.load(Ordering::Relaxed)
    }

    /// Returns a gate that is open while the lease is valid.
    pub(super) fn gate(&self) -> Arc<dyn PollGate> {
        Arc::new(WhileValid(self.clone()))
    }

    /// Returns `None` if the leadership has ended.
    fn expires_at(&self) -> Option<Instant> {
        let (epoch, expires_at) = self.lease.tenure()?;
        (epoch == self.epoch).then_some(expires_at)
    }

    fn is_valid(&self) -> bool {
        self.expires_at().is_some_and(|time| Instant::now() < time)
    }
}

struct WhileValid(Leadership);

impl PollGate for WhileValid {
    fn is_open(&self) -> bool {
        self.0.is_valid()
    }

    fn opened(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.lease.wait_until(|| self.is_open()))
    }
}
