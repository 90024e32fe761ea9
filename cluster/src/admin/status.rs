//! The status of this node, and a [`Survey`] of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use futures::future::{join_all, join3};
use greenroom_protocols::replicated_log::{LeaderInfo, MemberKind, RaftStatus};
use greenroom_protocols::sharding::Sharding;
use tokio::time::timeout;

use super::peers::Peers;
use super::responses::{LogStatus, MemberStatus, NodeStatus, Role};
use crate::cluster::Cluster;
use crate::components::ClusterExt;

/// The status of every node that responded.
pub(super) struct Survey<'a> {
    pub(super) peers: Peers<'a>,
    pub(super) nodes: BTreeMap<String, NodeStatus>,
}

pub(super) async fn status(State(cluster): State<Cluster>) -> Json<NodeStatus> {
    let limit = cluster.0.config.health.timeout;
    let replicas = cluster.registry().admin.replicas.lock().clone();
    let replicas = join_all(replicas.into_iter().map(|(name, replica)| async move {
        let status = timeout(limit, replica.status()).await;
        (name, status.ok().and_then(Result::ok))
    }));

    let (readiness, info, replicas) = join3(cluster.readiness(), cluster.inspect(), replicas).await;

    let mut logs: BTreeMap<_, _> = info
        .logs
        .into_iter()
        .map(|(name, leader)| (name, LogStatus::from_leader(leader)))
        .collect();
    for (name, status) in replicas {
        let log = match status {
            Some(status) => LogStatus::from_raft(&status),
            // A replica that does not respond is still listed, so that a change cannot skip
            // its log.
            None => LogStatus {
                is_embedded: true,
                ..LogStatus::from_leader(None)
            },
        };
        logs.insert(name, log);
    }

    let health = cluster.registry().health.status();
    let takes_shards = health.takes_shards() && cluster.0.config.weight > 0;
    let owners = info.shards.values().flatten();

    Json(NodeStatus {
        cluster: cluster.0.config.cluster_name.clone(),
        node: cluster.node().name().to_owned(),
        not_ready: readiness.err().map_or_else(Vec::new, |error| error.reasons),
        pause: cluster
            .backend()
            .sharding()
            .and_then(Sharding::pause_reason),
        is_draining: health.is_drained,
        accepts_shards: takes_shards && !cluster.is_shutting_down(),
        shards: info.local_shards.values().sum(),
        unassigned_shards: owners.filter(|owner| owner.is_none()).count(),
        logs,
        singletons: info.singletons,
    })
}

pub(super) async fn members(State(cluster): State<Cluster>) -> Json<Vec<MemberStatus>> {
    let survey = Survey::take(&cluster).await;
    let logs = survey.logs();

    // Gossip forgets a node that it cannot reach, but an external store knows that it still runs.
    let registered = cluster.backend().registered_peers().into_iter();
    let mut addresses: BTreeMap<_, _> = registered.map(|peer| (peer.name, peer.address)).collect();
    addresses.extend(survey.peers.addresses.clone());

    let in_logs = logs.values().flat_map(|log| log.members.keys());
    let names: BTreeSet<_> = in_logs.chain(addresses.keys()).collect();

    let members = names.into_iter().map(|name| MemberStatus {
        name: name.clone(),
        address: addresses.get(name).cloned(),
        roles: logs
            .iter()
            .filter_map(|(log, status)| Some(((*log).to_owned(), *status.members.get(name)?)))
            .collect(),
        status: survey.nodes.get(name).cloned(),
    });

    Json(members.collect())
}

impl LogStatus {
    fn from_leader(leader: Option<LeaderInfo>) -> Self {
        Self {
            is_embedded: false,
            term: leader.as_ref().map_or(0, |leader| leader.term),
            leader: leader.map(|leader| leader.node),
            commit_index: 0,
            members: BTreeMap::new(),
            is_reconfiguring: false,
        }
    }

    pub(super) fn from_raft(status: &RaftStatus) -> Self {
        let mut members = BTreeMap::new();
        // A joint configuration lists the new roles first.
        for (replica, kind) in status.members.members() {
            let role = match kind {
                MemberKind::Voter => Role::Voter,
                MemberKind::Staging => Role::Staging,
                MemberKind::Learner => Role::Learner,
            };
            members.entry(replica.node.to_string()).or_insert(role);
        }

        Self {
            is_embedded: true,
            leader: status.leader.as_ref().map(|id| id.node.to_string()),
            term: status.term,
            commit_index: status.commit_index,
            members,
            is_reconfiguring: status.members.is_joint(),
        }
    }
}

impl<'a> Survey<'a> {
    pub(super) async fn take(cluster: &'a Cluster) -> Self {
        let peers = Peers::of(cluster).await;
        let (nodes, _) = peers.query_all("/v1/status").await;
        Self { peers, nodes }
    }

    /// Returns the most recent view of each embedded log that any node has started. A view names a
    /// leader only if it comes from that leader.
    pub(super) fn logs(&self) -> BTreeMap<&str, LogStatus> {
        let recency = |log: &LogStatus| (log.term, log.leader.is_some(), log.commit_index);
        let mut latest = BTreeMap::<&str, LogStatus>::new();
        for (node, status) in &self.nodes {
            for (name, log) in status.logs.iter().filter(|(_, log)| log.is_embedded) {
                let mut log = log.clone();
                if log.leader.as_ref() != Some(node) {
                    log.leader = None;
                }

                let known = latest.get(name.as_str());
                if known.is_none_or(|known| recency(known) < recency(&log)) {
                    latest.insert(name, log);
                }
            }
        }

        latest
    }

    /// Returns whether `node` responded and has started `log`.
    pub(super) fn runs(&self, node: &str, log: &str) -> bool {
        self.nodes
            .get(node)
            .is_some_and(|status| status.logs.contains_key(log))
    }
}
