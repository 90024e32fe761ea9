//! [`Leadership`] and [`LeaderLease`]: time-limited proof that this node is the leader.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::replace;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use greenroom_protocols_core::raft::GroupId;
use greenroom_protocols_core::{Epoch, Fenced, Health};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep_until, timeout};

/// The leader of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaderInfo {
    /// The name of the leader's node.
    pub node: String,
    /// The leader's term. Terms increase with each election, and each has at most one leader.
    pub term: u64,
}

impl LeaderInfo {
    /// Describes `node` as the leader in `term`.
    #[must_use]
    pub const fn new(node: String, term: u64) -> Self {
        Self { node, term }
    }
}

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
}

/// The epoch and expiry time of a node's leadership. The built-in Raft or an
/// [`Election`](crate::replicated_log::external::Election) updates it, and [`Leadership`] reads it.
#[derive(Debug)]
pub struct LeaderLease {
    /// The instant from which the lease's expiry time is measured.
    clock_origin: Instant,
    state: Mutex<State>,
    /// Notified when this node gains or loses leadership.
    changed: Notify,
    /// Notified when any node becomes the new leader.
    leader_changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    epoch: Option<Epoch<GroupId>>,
    expires_at: Duration,
    /// Whether the replica has stopped, so that this node can never be the leader again.
    is_closed: bool,
    health: Health,
    /// Whether the node has resigned for good, whatever its `health`.
    has_resigned: bool,
    /// The number of singletons that this node has been given.
    singleton_count: usize,
    /// How much of each work is running on this node.
    running: BTreeMap<Work, usize>,
    /// The work that must stop, along with all that precedes it.
    stopping: Option<Work>,
    /// The longest time that a work may take to stop.
    stop_grace: Duration,
}

/// Work that runs only on the leader, in the order in which it stops. Each can call the singletons
/// that stop after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    /// Stops when a shutdown begins.
    Task,
    /// The singleton with this index. It serves calls during a shutdown, unless another node can
    /// take over.
    Singleton(Reverse<usize>),
}

impl State {
    fn running(&mut self, work: Work) -> &mut usize {
        self.running.entry(work).or_default()
    }

    fn must_stop(&self, work: Work) -> bool {
        self.stopping >= Some(work)
    }
}

/// Counts a task or a singleton as running until it is dropped.
pub(super) struct WorkGuard<'a> {
    lease: &'a LeaderLease,
    work: Work,
}

impl Drop for WorkGuard<'_> {
    fn drop(&mut self) {
        *self.lease.state.lock().running(self.work) -= 1;
        self.lease.changed.notify_waiters();
    }
}

impl Leadership {
    /// Returns the epoch (fencing token) of this leadership, or `None` if it has ended or its lease
    /// has expired.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch<GroupId>> {
        let state = self.lease.state.lock();
        let is_leased = self.lease.clock_origin.elapsed() < state.expires_at;
        (is_leased && state.epoch == Some(self.epoch)).then_some(self.epoch)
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
        self.lease.must_stop(Work::Task).await;
    }

    /// Waits until this node steps down, or its lease has been expired for `grace_period`. An
    /// expired lease can still be extended within the same term.
    pub(crate) async fn lost_for(&self, grace_period: Duration) {
        loop {
            let changed = self.lease.changed();
            let expires_at = {
                let state = self.lease.state.lock();
                if state.epoch != Some(self.epoch) {
                    return;
                }
                self.lease.clock_origin + state.expires_at + grace_period
            };
            if Instant::now() >= expires_at {
                return;
            }

            select(pin!(sleep_until(expires_at)), pin!(changed)).await;
        }
    }
}

impl LeaderLease {
    /// Creates the lease of a node that is not the leader. Expiry times are measured from
    /// `clock_origin`.
    #[must_use]
    pub fn new(clock_origin: Instant) -> Arc<Self> {
        Arc::new(Self {
            clock_origin,
            state: Mutex::default(),
            changed: Notify::new(),
            leader_changed: Notify::new(),
        })
    }

    /// Records that this node was elected in `epoch`. The lease is not valid until a quorum has
    /// acknowledged the leader and [`extend`](Self::extend) is called.
    pub fn on_elected(&self, epoch: Epoch<GroupId>) {
        let mut state = self.state.lock();
        state.epoch = Some(epoch);
        state.expires_at = Duration::ZERO;
    }

    /// Sets the expiry time, measured from the clock origin. A quorum must have promised not to
    /// elect another leader before `expires_at`. It can be earlier than the previous value, because
    /// a leadership transfer or a membership change can give up the rest of the lease.
    pub fn extend(&self, expires_at: Duration) {
        let previous = replace(&mut self.state.lock().expires_at, expires_at);
        // Waiters need no notification if the lease was still valid and is not shortened.
        let is_continuous = (self.clock_origin.elapsed()..=expires_at).contains(&previous);
        if !is_continuous {
            self.changed.notify_waiters();
        }
    }

    /// Records that this node is no longer the leader.
    pub fn revoke(&self) {
        self.state.lock().epoch = None;
        self.changed.notify_waiters();
    }

    /// Revokes the lease permanently, because the replica has stopped.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.revoke();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns the health with which this node stands for election. A leader should hand over to a
    /// candidate that it [yields to](Health::yields_to).
    #[must_use]
    pub fn health(&self) -> Health {
        let state = self.state.lock();
        if state.has_resigned {
            Health::Withdrawn
        } else {
            state.health
        }
    }

    pub(super) fn set_health(&self, health: Health) {
        self.state.lock().health = health;
    }

    pub(super) fn resign(&self) {
        self.state.lock().has_resigned = true;
    }

    /// Returns whether this node has been elected, even if its lease is not valid.
    pub(super) fn is_elected(&self) -> bool {
        self.state.lock().epoch.is_some()
    }

    /// Returns the work of a new singleton, which stops before the earlier ones.
    pub(super) fn add_singleton(&self) -> Work {
        let mut state = self.state.lock();
        state.singleton_count += 1;
        Work::Singleton(Reverse(state.singleton_count - 1))
    }

    /// Returns `None` if `work` may not start any more.
    pub(super) fn start_work(&self, work: Work, stop_grace: Duration) -> Option<WorkGuard<'_>> {
        let mut state = self.state.lock();
        state.stop_grace = state.stop_grace.max(stop_grace);

        if state.must_stop(work) {
            return None;
        }

        *state.running(work) += 1;
        Some(WorkGuard { lease: self, work })
    }

    /// Stops this node's leader tasks, and then its singletons in reverse start order, gracefully
    /// and for good. Each has the system's [`stop_grace`](greenroom::System::stop_grace). An
    /// election calls this in a shutdown, before it gives up the leadership, which ends those that
    /// are left.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, only some of them may stop.
    pub async fn stop_all_work(&self) {
        self.stop_work(Work::Task).await;

        let singleton_count = self.state.lock().singleton_count;
        for index in (0..singleton_count).rev() {
            self.stop_work(Work::Singleton(Reverse(index))).await;
        }
    }

    pub(super) async fn stop_work(&self, work: Work) {
        let stop_grace = {
            let mut state = self.state.lock();
            state.stopping = state.stopping.max(Some(work));
            state.stop_grace
        };
        self.changed.notify_waiters();

        let stopped = self.wait_for(|state| *state.running(work) == 0);

        // A task reports by itself that it is cancelled.
        if timeout(stop_grace, stopped).await.is_err() && work != Work::Task {
            logging::warn!(
                ?stop_grace,
                "a singleton has not stopped in time, and is killed; raise \
                 `SystemBuilder::stop_grace` if it needs longer"
            );
        }
    }

    /// Waits until `work` is asked to stop.
    pub(super) async fn must_stop(&self, work: Work) {
        self.wait_for(|state| state.must_stop(work)).await;
    }

    async fn wait_for(&self, condition: impl Fn(&mut State) -> bool) {
        loop {
            let changed = self.changed();
            if condition(&mut self.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Signals that this node or another one has become the new leader.
    pub(crate) fn notify_leader_changed(&self) {
        self.leader_changed.notify_waiters();
    }

    /// Returns a future that completes at the next leader change, or `None` if this node is the
    /// leader.
    pub(crate) fn leader_changed(&self) -> Option<Notified<'_>> {
        if self.is_elected() {
            return None;
        }
        Some(self.leader_changed.notified())
    }

    /// Returns a future that completes the next time this node gains or loses leadership.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the current leadership, if the lease is valid.
    pub(crate) fn leadership(self: &Arc<Self>) -> Option<Leadership> {
        let epoch = self.state.lock().epoch?;
        let lease = Arc::clone(self);
        let leadership = Leadership { epoch, lease };
        leadership.epoch().is_some().then_some(leadership)
    }
}
