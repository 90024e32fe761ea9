//! [`LeaderLease`]: the state of this node in an election, and of the work that depends on it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::replace;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use greenroom_protocols_core::raft::GroupId;
use greenroom_protocols_core::{Epoch, Health};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, timeout};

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

/// The epoch and expiry time of a node's leadership. The built-in Raft or an
/// [`Election`](crate::replicated_log::external::Election) updates it, and
/// [`Leadership`](crate::replicated_log::Leadership) reads it.
#[derive(Debug)]
pub struct LeaderLease {
    /// The instant from which the lease's expiry time is measured.
    clock_origin: Instant,
    state: Mutex<State>,
    /// Notified when this node gains or loses leadership.
    changed: Notify,
    /// Notified when any node becomes the new leader.
    leader_changed: Notify,
    /// For the lease of a singleton, that of the cluster's leader and the singleton's work in it.
    parent: Option<(Arc<Self>, Work)>,
}

/// Whether a node has reached another of those that are registered in its store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Contact {
    /// It has, or there is no other.
    #[default]
    Made,
    /// It is still trying. It leaves a vacant leadership to the others, but keeps one that it has.
    Pending,
    /// It has had the time for that, and gives its leaderships to any node that has succeeded.
    Failed,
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
    contact: Contact,
    /// When this node counts as impaired, because its singleton has failed to start.
    impaired: Option<Range<Instant>>,
    /// The leases of the singletons.
    children: Vec<Weak<LeaderLease>>,
    /// Those of them that last exactly as long as this leadership.
    followers: Vec<Weak<LeaderLease>>,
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

    fn is_impaired(&self) -> bool {
        self.impaired
            .as_ref()
            .is_some_and(|time| time.contains(&Instant::now()))
    }

    fn must_stop(&self, work: Work) -> bool {
        self.stopping >= Some(work)
    }
}

/// Counts a task or a singleton as running until it is dropped.
pub(super) struct WorkGuard {
    lease: Arc<LeaderLease>,
    work: Work,
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        *self.lease.state.lock().running(self.work) -= 1;
        self.lease.changed.notify_waiters();
    }
}

impl LeaderLease {
    /// Creates the lease of a node that is not the leader. Expiry times are measured from
    /// `clock_origin`.
    #[must_use]
    pub fn new(clock_origin: Instant) -> Arc<Self> {
        Self::with_parent(clock_origin, None)
    }

    fn with_parent(clock_origin: Instant, parent: Option<(Arc<Self>, Work)>) -> Arc<Self> {
        Arc::new(Self {
            clock_origin,
            state: Mutex::default(),
            changed: Notify::new(),
            leader_changed: Notify::new(),
            parent,
        })
    }

    /// Creates the lease for the election of a new singleton, with the same clock origin. The
    /// singleton stops with this lease's work, before the earlier ones, and its lease then closes.
    #[must_use]
    pub fn for_singleton(self: &Arc<Self>) -> Arc<Self> {
        let parent = (Arc::clone(self), self.add_singleton());
        let child = Self::with_parent(self.clock_origin, Some(parent));

        let mut state = self.state.lock();
        child.state.lock().is_closed = state.is_closed;
        state.children.push(Arc::downgrade(&child));
        child
    }

    /// Returns the lease that counts the work of this one.
    pub(super) fn root(self: &Arc<Self>) -> &Arc<Self> {
        self.parent.as_ref().map_or(self, |(parent, _)| parent)
    }

    /// Returns the work of the singleton that this lease is for, if any.
    pub(super) fn singleton_work(&self) -> Option<Work> {
        self.parent.as_ref().map(|(_, work)| *work)
    }

    /// Makes the singleton's lease `child` valid as `epoch` whenever this one is, until `term`
    /// ends. Does nothing if it has ended already.
    pub(super) fn share(&self, term: u64, child: &Arc<Self>, epoch: Epoch<GroupId>) {
        let mut state = self.state.lock();
        if state.epoch.is_some_and(|own| own.number() == term) {
            child.on_elected(epoch);
            child.extend(state.expires_at);
            state.followers.push(Arc::downgrade(child));
        }
    }

    /// Returns the epoch in which this node is elected, and when its lease expires.
    pub(super) fn tenure(&self) -> Option<(Epoch<GroupId>, Instant)> {
        let state = self.state.lock();
        Some((state.epoch?, self.clock_origin + state.expires_at))
    }

    /// Returns the time since the clock origin.
    pub(super) fn now(&self) -> Duration {
        self.clock_origin.elapsed()
    }

    /// Records that this node was elected in `epoch`. The lease is not valid until a quorum has
    /// acknowledged the leader and [`extend`](Self::extend) is called.
    pub fn on_elected(&self, epoch: Epoch<GroupId>) {
        self.set_epoch(Some(epoch));
    }

    fn set_epoch(&self, epoch: Option<Epoch<GroupId>>) {
        let mut state = self.state.lock();
        state.epoch = epoch;
        state.expires_at = Duration::ZERO;

        // Locks are taken from the parent to the child.
        for follower in state
            .followers
            .drain(..)
            .filter_map(|child| child.upgrade())
        {
            follower.set_epoch(None);
        }
        drop(state);

        self.changed.notify_waiters();
    }

    /// Sets the expiry time, measured from the clock origin. A quorum must have promised not to
    /// elect another leader before `expires_at`. It can be earlier than the previous value, because
    /// a leadership transfer or a membership change can give up the rest of the lease.
    pub fn extend(&self, expires_at: Duration) {
        let mut state = self.state.lock();
        let previous = replace(&mut state.expires_at, expires_at);
        for follower in state.followers.iter().filter_map(Weak::upgrade) {
            follower.extend(expires_at);
        }
        drop(state);

        // Waiters need no notification if the lease was still valid and is not shortened.
        let is_continuous = (self.clock_origin.elapsed()..=expires_at).contains(&previous);
        if !is_continuous {
            self.changed.notify_waiters();
        }
    }

    /// Records that this node is no longer the leader.
    pub fn revoke(&self) {
        if let Some((parent, _)) = &self.parent {
            let followers = &mut parent.state.lock().followers;
            followers.retain(|follower| !std::ptr::eq(follower.as_ptr(), self));
        }

        self.set_epoch(None);
    }

    /// Revokes the lease permanently, because the replica has stopped.
    pub fn close(&self) {
        let children = {
            let mut state = self.state.lock();
            state.is_closed = true;
            std::mem::take(&mut state.children)
        };

        self.revoke();
        for child in children.iter().filter_map(Weak::upgrade) {
            child.close();
        }
    }

    /// Waits until the lease is [closed](Self::close).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn closed(&self) {
        self.wait_until(|| self.is_closed()).await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns the health with which this node stands for election. A leader should hand over to a
    /// candidate that it [yields to](Health::yields_to).
    #[must_use]
    pub fn health(&self) -> Health {
        let of_node = self.parent.as_ref().map(|(parent, _)| parent.health());
        let state = self.state.lock();
        let is_stranger = match state.contact {
            Contact::Made => false,
            Contact::Pending => state.epoch.is_none(),
            Contact::Failed => true,
        };

        let health = of_node.unwrap_or(state.health);
        if state.has_resigned || is_stranger {
            Health::Withdrawn
        } else if state.is_impaired() {
            health.min(Health::Impaired)
        } else {
            health
        }
    }

    /// Records whether this node has reached another one, which its [health](Self::health) shows.
    pub fn set_contact(&self, contact: Contact) {
        self.state.lock().contact = contact;
    }

    pub(super) fn set_impaired(&self, time: Option<Range<Instant>>) {
        self.state.lock().impaired = time;
    }

    /// Returns whether this lease's singleton has recently failed to start on this node.
    pub(super) fn is_impaired(&self) -> bool {
        self.state.lock().is_impaired()
    }

    pub(super) fn runs_singleton(&self) -> bool {
        let state = self.state.lock();
        let mut running = state.running.iter();
        running.any(|(work, count)| *work != Work::Task && *count > 0)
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
    pub(super) fn start_work(
        self: &Arc<Self>,
        work: Work,
        stop_grace: Duration,
    ) -> Option<WorkGuard> {
        let mut state = self.state.lock();
        state.stop_grace = state.stop_grace.max(stop_grace);

        if state.must_stop(work) {
            return None;
        }

        *state.running(work) += 1;
        let lease = Arc::clone(self);
        Some(WorkGuard { lease, work })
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

        let stopped = self.wait_until(|| *self.state.lock().running(work) == 0);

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
        self.wait_until(|| self.state.lock().must_stop(work)).await;
    }

    pub(super) async fn wait_until(&self, condition: impl Fn() -> bool) {
        loop {
            let changed = self.changed();
            if condition() {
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
}
