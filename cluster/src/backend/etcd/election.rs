//! [`Candidate`]: this node's view of the leader election of one log.

use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom_protocols::replicated_log::external::Election;
use greenroom_protocols::replicated_log::{GroupId, LeaderInfo, LeaderLease};
use greenroom_protocols::{Epoch, Health};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::client::Client;

/// The state of one election, which the etcd session updates and the log reads. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) log: Arc<str>,
    pub(super) node: Arc<str>,
    pub(super) client: Arc<Client>,
    /// Starts the next round of the session early.
    wake: Arc<Notify>,
    /// The scope of the fencing tokens, which stays the same after a recovery.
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
    pub(super) fn new(log: &str, node: &str, client: &Arc<Client>, wake: &Arc<Notify>) -> Self {
        let key = client.key(log);
        let clock_origin = Instant::now();
        Self {
            log: log.into(),
            node: node.into(),
            client: Arc::clone(client),
            wake: Arc::clone(wake),
            scope: GroupId(crc32c::crc32c(key.as_bytes()).into()),
            lease: LeaderLease::new(clock_origin),
            clock_origin,
            view: Arc::default(),
        }
    }

    /// Records the `leader`. If that is this node, etcd keeps its key until at least `valid_until`.
    pub(super) fn observe(&self, leader: LeaderInfo, is_own: bool, valid_until: Instant) {
        let mut view = self.view.lock();
        if view
            .leader
            .as_ref()
            .is_none_or(|(known, _)| *known != leader)
        {
            let log = &*self.log;
            let term = leader.term;
            tracing::info!(log, leader = leader.node, term, "etcd has elected a leader");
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
    pub(super) fn reset(&self) {
        *self.view.lock() = View::default();
        self.lease.revoke();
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

    fn health_changed(&self) {
        self.wake.notify_one();
    }

    fn has_successor(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.yields(Health::Withdrawn).await.unwrap_or(false) })
    }
}
