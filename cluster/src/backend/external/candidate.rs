//! [`Candidate`]: this node's view of the leader election of one log.

use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom_protocols::Epoch;
use greenroom_protocols::membership::MemberId;
use greenroom_protocols::replicated_log::external::Election;
use greenroom_protocols::replicated_log::{Contact, GroupId, LeaderInfo, LeaderLease};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::store::ExternalStore;

/// The elections in which this node takes part. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(in crate::backend) struct Candidates {
    list: Arc<Mutex<Vec<Candidate>>>,
    contact: Arc<Mutex<Contact>>,
    wake: Arc<Notify>,
}

impl Candidates {
    /// Enters the election of `log`.
    pub(super) fn add(&self, log: &str, store: &Arc<dyn ExternalStore>) -> Candidate {
        let clock_origin = Instant::now();
        let candidate = Candidate {
            log: log.into(),
            store: Arc::clone(store),
            wake: Arc::clone(&self.wake),
            scope: store.scope(log),
            lease: LeaderLease::new(clock_origin),
            clock_origin,
            view: Arc::default(),
        };

        let contact = self.contact.lock();
        candidate.lease.set_contact(*contact);
        self.list.lock().push(candidate.clone());
        drop(contact);

        self.request_round();
        candidate
    }

    /// Records for all elections whether this node has reached another one.
    pub(super) fn set_contact(&self, contact: Contact) {
        let mut current = self.contact.lock();
        if std::mem::replace(&mut *current, contact) != contact {
            for candidate in self.list() {
                candidate.lease.set_contact(contact);
            }
            self.request_round();
        }
    }

    pub(in crate::backend) fn list(&self) -> Vec<Candidate> {
        self.list.lock().clone()
    }

    /// Starts the next round of the session early.
    pub(in crate::backend) fn request_round(&self) {
        self.wake.notify_one();
    }

    pub(super) async fn round_requested(&self) {
        self.wake.notified().await;
    }

    /// Records that no leader is known.
    pub(in crate::backend) fn reset(&self) {
        self.list().iter().for_each(Candidate::reset);
    }

    /// Permanently ends all leaderships on this node.
    pub(super) fn close(&self) {
        for candidate in self.list() {
            candidate.reset();
            candidate.lease.close();
        }
    }
}

/// The state of one election, which the session updates and the log reads. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::backend) struct Candidate {
    pub(in crate::backend) log: Arc<str>,
    store: Arc<dyn ExternalStore>,
    /// Starts the next round of the session early.
    wake: Arc<Notify>,
    scope: GroupId,
    lease: Arc<LeaderLease>,
    clock_origin: Instant,
    view: Arc<Mutex<View>>,
}

#[derive(Debug, Default)]
struct View {
    /// The leader, and when this knowledge becomes too old to report.
    leader: Option<(LeaderInfo, Instant)>,
    /// The term in which this node is the leader.
    own_term: Option<u64>,
}

impl Candidate {
    /// Records the `leader`. If that is this node, no other can be until at least `valid_until`.
    pub(in crate::backend) fn observe(
        &self,
        leader: LeaderInfo,
        is_own: bool,
        valid_until: Instant,
    ) {
        let mut view = self.view.lock();
        if view
            .leader
            .as_ref()
            .is_none_or(|(known, _)| *known != leader)
        {
            let log = &*self.log;
            let term = leader.term;
            let store = self.store.name();
            logging::info!(
                log,
                leader = leader.node,
                term,
                "{store} has elected a leader"
            );
        }

        let own_term = is_own.then_some(leader.term);
        if view.own_term != own_term {
            self.lease.revoke();
            if let Some(term) = own_term {
                self.lease.on_elected(Epoch::new(self.scope, term));
            }
        }

        if is_own {
            let expires_at = valid_until.saturating_duration_since(self.clock_origin);
            self.lease.extend(expires_at);
        }

        *view = View {
            leader: Some((leader, valid_until)),
            own_term,
        };
    }

    /// Records that no node is known to be the leader.
    pub(in crate::backend) fn reset(&self) {
        *self.view.lock() = View::default();
        self.lease.revoke();
    }

    /// Stops leading, because a healthier node can. The session then releases the leadership.
    pub(in crate::backend) fn step_down(&self) {
        logging::info!(
            log = &*self.log,
            "leaving the leadership to a healthier node"
        );
        self.reset();
    }
}

impl Election for Candidate {
    fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    fn leader(&self) -> Option<LeaderInfo> {
        let (leader, valid_until) = self.view.lock().leader.clone()?;
        (Instant::now() < valid_until).then_some(leader)
    }

    fn scope(&self) -> Option<GroupId> {
        Some(self.scope)
    }

    fn health_changed(&self) {
        self.wake.notify_one();
    }

    fn has_successor(&self) -> BoxFuture<'_, bool> {
        self.store.has_successor(&self.log)
    }

    fn has_exited(&self, member: &MemberId) -> bool {
        self.store.has_exited(member)
    }
}
