//! [`Leadership`]: that a node leads, as long as nobody else can.

use std::mem::replace;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use greenroom_protocols_core::raft::GroupId;
use greenroom_protocols_core::{Epoch, Fenced};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep_until};

/// That this node leads a log, as long as nobody else can.
///
/// The clock is read at each use, not when this was handed out: a process that stood still for a
/// minute finds that its time is over. Still it can stand still right after it has looked, and the
/// clock itself stands still while a machine is suspended, as that of some virtual machines while
/// they are paused. So who does something elsewhere hands on the [epoch](Self::epoch), and there it
/// is compared with the highest one seen.
#[derive(Debug, Clone)]
pub struct Leadership {
    epoch: Epoch<GroupId>,
    lease: Arc<LeaderLease>,
}

/// Until when a node leads.
#[derive(Debug)]
pub struct LeaderLease {
    /// The beginning of its clock.
    clock_origin: Instant,
    state: Mutex<State>,
    /// Somebody has begun to lead, or ended.
    changed: Notify,
    /// There is another leader, whoever that is.
    leader_changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    epoch: Option<Epoch<GroupId>>,
    expires_at: Duration,
    /// It never leads again.
    is_closed: bool,
}

impl Leadership {
    /// The epoch of this leadership; `None` once it is over, or can't be told from one that is.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<GroupId>> {
        let state = self.lease.state.lock();
        let is_leased = self.lease.clock_origin.elapsed() < state.expires_at;
        (is_leased && state.epoch == Some(self.epoch)).then_some(self.epoch)
    }

    /// Marks something as wanted by this leader; `None` once it is one no more. Where it is done, a
    /// [`FenceGuard`](greenroom_protocols_core::FenceGuard) refuses it after a later leader has
    /// come.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, GroupId>> {
        Some(Fenced::new(self.epoch()?, value))
    }

    /// Waits until this leadership is over.
    ///
    /// # Cancel safety
    ///
    /// Waiting changes nothing.
    pub async fn lost(&self) {
        self.lost_for(Duration::ZERO).await;
    }

    /// Waits until it is over for good, or has been for so long: one whose lease has only run out
    /// may go on.
    pub(crate) async fn lost_for(&self, grace_period: Duration) {
        loop {
            let changed = self.lease.changed();
            let expires_at = {
                let state = self.lease.state.lock();
                let is_elected = state.epoch == Some(self.epoch);
                is_elected.then(|| self.lease.clock_origin + state.expires_at + grace_period)
            };
            let Some(expires_at) = expires_at.filter(|expires_at| Instant::now() < *expires_at)
            else {
                return;
            };
            select(pin!(sleep_until(expires_at)), pin!(changed)).await;
        }
    }
}

impl LeaderLease {
    /// That of a node that does not lead. Its clock began then.
    #[must_use]
    pub fn new(clock_origin: Instant) -> Arc<Self> {
        Arc::new(Self {
            clock_origin,
            state: Mutex::default(),
            changed: Notify::new(),
            leader_changed: Notify::new(),
        })
    }

    /// The node was elected, in this epoch. It leads once it has heard of a majority since, which
    /// [`extend`](Self::extend) tells.
    pub fn on_elected(&self, epoch: Epoch<GroupId>) {
        let mut state = self.state.lock();
        (state.epoch, state.expires_at) = (Some(epoch), Duration::ZERO);
    }

    /// Before this time of the lease's clock nobody else leads, as far as a majority has promised.
    /// It can be earlier than what was said before: a leader that hands over gives up the rest.
    pub fn extend(&self, expires_at: Duration) {
        let previous = replace(&mut self.state.lock().expires_at, expires_at);
        let is_continuous = (self.clock_origin.elapsed()..=expires_at).contains(&previous);
        if !is_continuous {
            self.changed.notify_waiters();
        }
    }

    /// The node leads no more.
    pub fn revoke(&self) {
        self.state.lock().epoch = None;
        self.changed.notify_waiters();
    }

    /// The node never leads again: its replica has ended.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.revoke();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// There is another leader, here or elsewhere.
    pub(super) fn notify_leader_changed(&self) {
        self.leader_changed.notify_waiters();
    }

    /// Waits until there is another leader, from now on; nothing where this node leads.
    pub(super) fn leader_changed(&self) -> Option<Notified<'_>> {
        let is_leader = self.state.lock().epoch.is_some();
        (!is_leader).then(|| self.leader_changed.notified())
    }

    /// Waits until somebody leads or does no more, from now on.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// The leadership of now, if there is one.
    pub(super) fn leadership(self: &Arc<Self>) -> Option<Leadership> {
        let epoch = self.state.lock().epoch?;
        let lease = Arc::clone(self);
        let leadership = Leadership { epoch, lease };
        leadership.epoch().is_some().then_some(leadership)
    }
}
