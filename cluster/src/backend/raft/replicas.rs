//! [`Raft`]: starts this node's replicas with the listed or the discovered voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom::Failure;
use greenroom_protocols::Membership;
use greenroom_protocols::journal::JournalStore;
use greenroom_protocols::replicated_log::{
    MemberKind, NodeName, RaftConfig, ReplicatedLog, ReplicatedLogBuilder, SharedHeartbeats,
    StateMachine,
};
use tokio::sync::SetOnce;

use crate::backend::storage::REPLICATED_DIR;
use crate::bootstrap::VoterTracker;
use crate::config::{Config, DiskConfig};
use crate::discovery::Discovery;
use crate::error::ClusterError;
use crate::node::{LocalNode, LogId};

/// How long a learner that is gone stays a member of the logs. A restart usually takes less.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(10);

/// This node's part in a cluster on the embedded Raft.
pub(crate) struct Raft {
    local: LocalNode,
    store: JournalStore,
    config: RaftConfig,
    disk: DiskConfig,
    /// In bytes.
    disk_reserve: u64,
    heartbeats: SharedHeartbeats,
    #[cfg(feature = "testkit")]
    monitor: Option<crate::monitor::NodeMonitor>,
    pub(crate) discovery: Option<Arc<Discovery>>,
    /// Replaces the voters of the topology if `cluster.expected_voters` is set.
    pub(crate) voter_tracker: Option<Arc<VoterTracker>>,
    /// Whether the cluster continues from a backup or from a survivor of another one.
    is_recovered: bool,
    /// Set once the replica of [`LogId::Shards`] has started with the listed voters.
    has_joined: SetOnce<()>,
}

impl Raft {
    pub(crate) async fn start(
        local: &LocalNode,
        config: &Config,
        store: &JournalStore,
    ) -> Result<Self, ClusterError> {
        let heartbeats = SharedHeartbeats::start(&local.system, &local.node, &config.raft).await;
        // With a custom storage, there may be no data directory.
        let capacity = fs4::total_space(config.data_dir.join(REPLICATED_DIR));
        Ok(Self {
            heartbeats: heartbeats.map_err(|error| ClusterError::start("heartbeats", error))?,
            local: local.clone(),
            store: store.clone(),
            config: config.raft.clone(),
            disk: config.disk,
            disk_reserve: capacity.map_or(0, |capacity| config.disk.reserve(capacity)),
            #[cfg(feature = "testkit")]
            monitor: config.monitor.clone(),
            discovery: None,
            voter_tracker: None,
            is_recovered: config.cluster_id > 0,
            has_joined: SetOnce::new(),
        })
    }

    /// Starts the configured source, and bootstrap if `cluster.expected_voters` is set. Waits for
    /// neither.
    pub(crate) async fn start_discovery(
        &mut self,
        config: &Config,
        membership: &Membership,
    ) -> Result<(), ClusterError> {
        let (local, store, is_recovered) = (&self.local, &self.store, self.is_recovered);
        let Some(discovery) = Discovery::new(local, config)? else {
            return Ok(());
        };
        // The tracker goes first, so that the seeds from its record do not replace newer ones.
        if let Some(expected) = &config.expected_voters {
            let start =
                VoterTracker::start(local, store, is_recovered, membership, &discovery, expected);
            let failed = |error| ClusterError::start("bootstrap", error);
            self.voter_tracker = Some(start.await.map_err(failed)?);
        }
        self.discovery = Some(Arc::clone(&discovery));
        discovery.start(local, membership).await
    }

    fn builder<A: StateMachine>(&self, id: LogId<'_>) -> ReplicatedLogBuilder<A> {
        let builder = ReplicatedLog::builder(&self.local.node, id.name())
            .config(self.config.clone())
            .verification(self.disk.verify_rate, self.disk.verify_interval)
            .disk_reserve(self.disk_reserve)
            .share_heartbeats(&self.heartbeats);
        #[cfg(feature = "testkit")]
        if let Some(monitor) = &self.monitor {
            return builder.on_apply(monitor.log(id.name()));
        }
        builder
    }

    /// Starts the replica of a log that has no learners. Without a journal, it joins as a voter.
    pub(crate) async fn start_data_log<A: StateMachine>(
        &self,
        id: LogId<'_>,
        mut voters: BTreeSet<NodeName>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let (topology, mut builder) = (&self.local.topology, self.builder(id));
        voters.insert(topology.name.clone());
        for voter in voters {
            let address = topology.voters.get(&voter).cloned().unwrap_or_default();
            builder = builder.initial_member(voter, MemberKind::Voter, address);
        }
        if let Some(tracker) = &self.voter_tracker {
            builder = tracker.with_addresses(builder);
        }
        // Every backup has the log, and an empty one in its place would show empty entities.
        if self.is_recovered {
            builder = builder.join_only();
        }
        let journal = self.store.journal(id.name());
        Ok(builder.start(&self.local.system, journal).await?)
    }

    pub(crate) async fn start_log<A: StateMachine>(
        &self,
        id: LogId<'_>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let builder = self.builder(id).learner_timeout(LEARNER_TIMEOUT);
        let Some(tracker) = &self.voter_tracker else {
            return self.start_with_listed_voters(id, builder).await;
        };
        let (system, journal) = (&self.local.system, self.store.journal(id.name()));
        tracker.start_log(system, id, journal, builder).await
    }

    /// Returns the voters and their addresses, as far as they are configured or known.
    pub(crate) fn voters(&self) -> BTreeMap<NodeName, String> {
        match &self.voter_tracker {
            Some(tracker) => tracker.voters(),
            None => self.local.topology.voters.clone(),
        }
    }

    /// Waits until the voters are known, and returns their names.
    #[cfg(any(feature = "crdt", feature = "paxos"))]
    pub(crate) async fn agreed_voters(&self) -> BTreeSet<NodeName> {
        let topology = &self.local.topology;
        match &self.voter_tracker {
            Some(tracker) => tracker.agreed_voters().await,
            None if topology.voters.is_empty() => [topology.name.clone()].into(),
            None => topology.voters.keys().cloned().collect(),
        }
    }

    async fn start_with_listed_voters<A: StateMachine>(
        &self,
        id: LogId<'_>,
        mut builder: ReplicatedLogBuilder<A>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let (name, topology) = (id.name(), &self.local.topology);
        for (voter, address) in &topology.voters {
            builder = builder.initial_member(voter.clone(), MemberKind::Voter, address);
        }
        if !topology.voters.contains_key(&topology.name) {
            let kind = match topology.is_voter() {
                true => MemberKind::Voter,
                false => MemberKind::Learner,
            };
            builder = builder.initial_member(topology.name.clone(), kind, &topology.listen);
        }
        // Starting over without the recovered data would issue fencing tokens a second time.
        // Other logs may be new, so they can be created, but only once that data has been found.
        if self.is_recovered && id == LogId::Shards {
            builder = builder.join_only();
        } else if self.is_recovered {
            self.has_joined.wait().await;
        }
        let log = builder
            .start(&self.local.system, self.store.journal(name))
            .await?;
        if id == LogId::Shards {
            let _ = self.has_joined.set(());
        }
        self.warn_if_role_differs(name, &log).await;
        Ok(log)
    }

    /// Warns if `cluster.voters` was edited, which does not change the role of an existing replica.
    async fn warn_if_role_differs<A: StateMachine>(&self, name: &str, log: &ReplicatedLog<A>) {
        let Some(raft) = log.raft_handle() else {
            return;
        };
        let Ok(status) = raft.status().await else {
            return;
        };
        let topology = &self.local.topology;
        let mut members = status.members.members();
        if let Some((_, kind)) = members.find(|(replica, _)| replica.node == topology.name)
            && (kind == MemberKind::Learner) == topology.is_voter()
        {
            tracing::warn!(
                log = name, node = %topology.name, role = ?kind,
                "this node's role in the log differs from `cluster.voters`; update that key, or \
                 change the role with `greenroom voter`"
            );
        }
    }
}
