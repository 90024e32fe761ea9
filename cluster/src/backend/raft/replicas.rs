//! [`Raft`]: starts this node's replicas with the listed or the discovered voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_durable::store::{EntityStoreState, Purger};
use greenroom_protocols::Membership;
use greenroom_protocols::journal::JournalStore;
use greenroom_protocols::replicated_log::{
    LogProxy, MemberKind, NodeName, RaftConfig, ReplicatedLog, ReplicatedLogBuilder,
    ReplicatedLogExt, SharedHeartbeats, StartError, StateMachine, has_replica,
};
use greenroom_resilience::logging;
use tokio::sync::SetOnce;

use crate::backend::storage::REPLICATED_DIR;
use crate::bootstrap::VoterTracker;
use crate::config::{Config, DiskConfig};
use crate::discovery::Discovery;
use crate::error::ClusterError;
use crate::node::{AnyLog, LocalNode, LogId};

/// How long a learner that is gone stays a member of the logs. A restart usually takes less.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(10);

struct InitialMember {
    node: NodeName,
    kind: MemberKind,
    address: String,
}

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
    cluster_id: u8,
    must_exist: bool,
    /// Set once the replica of [`LogId::Shards`] has started with the listed voters.
    has_joined: SetOnce<()>,
}

impl Raft {
    pub(crate) async fn start(
        local: &LocalNode,
        config: &Config,
        store: &JournalStore,
    ) -> Result<Self, ClusterError> {
        let heartbeats = SharedHeartbeats::start(&local.system, &local.node, &config.raft)
            .await
            .map_err(|error| ClusterError::start("heartbeats", error))?;

        // With a custom storage, there may be no data directory.
        let capacity = fs4::total_space(config.data_dir.join(REPLICATED_DIR));

        Ok(Self {
            heartbeats,
            local: local.clone(),
            store: store.clone(),
            config: config.raft.clone(),
            disk: config.disk,
            disk_reserve: capacity.map_or(0, |capacity| config.disk.reserve(capacity)),
            #[cfg(feature = "testkit")]
            monitor: config.monitor.clone(),
            discovery: None,
            voter_tracker: None,
            cluster_id: config.cluster_id,
            must_exist: config.must_exist,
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
        let local = &self.local;
        let store = &self.store;
        let Some(discovery) = Discovery::new(local, config)? else {
            return Ok(());
        };

        // The tracker goes first, so that the seeds from its record do not replace newer ones.
        if let Some(expected) = &config.expected_voters {
            let tracker =
                VoterTracker::start(local, store, config, membership, &discovery, expected)
                    .await
                    .map_err(|error| ClusterError::start("bootstrap", error))?;
            self.voter_tracker = Some(tracker);
        }

        self.discovery = Some(Arc::clone(&discovery));
        discovery.start(local, membership).await
    }

    /// Returns whether the cluster continues from a backup or from a survivor of another one.
    const fn is_recovered(&self) -> bool {
        self.cluster_id > 0
    }

    /// Starts to purge deleted data from this node's replica of the entities' `log`.
    pub(crate) fn start_purger(&self, log: &LogProxy<EntityStoreState>) {
        let local = &self.local;
        let name = LogId::Events.name();
        let interval = self.disk.purge_interval;
        let purger = Purger::new(
            &local.system,
            log,
            &self.store,
            name,
            interval,
            self.disk_reserve,
        );

        local
            .registry
            .inspect(|inspector| inspector.statistics("data_dir", &purger));
        local.tasks.spawn("purge", purger.run());
    }

    fn builder<A: StateMachine>(&self, id: LogId<'_>) -> ReplicatedLogBuilder<A> {
        let builder = ReplicatedLog::builder(&self.local.node, id.name())
            .config(self.config.clone())
            .verification(self.disk.verify_rate, self.disk.verify_interval)
            .disk_reserve(self.disk_reserve)
            .cluster_id(self.cluster_id)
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
        let topology = &self.local.topology;
        let mut builder = self.builder(id);

        voters.insert(topology.name.clone());
        for voter in voters {
            let address = topology.voters.get(&voter).cloned().unwrap_or_default();
            builder = builder.initial_member(voter, MemberKind::Voter, address);
        }

        if let Some(tracker) = &self.voter_tracker {
            builder = tracker.with_addresses(builder);
        }

        // Every backup has the log, and an empty one in its place would show empty entities.
        if self.is_recovered() {
            builder = builder.join_only();
        }

        let journal = self.store.journal(id.name());
        Ok(builder.start(&self.local.system, journal).await?)
    }

    pub(crate) async fn start_log<A: StateMachine>(
        &self,
        id: LogId<'_>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let mut builder = self.builder(id).learner_timeout(LEARNER_TIMEOUT);
        for member in self.initial_members(id).await? {
            builder = builder.initial_member(member.node, member.kind, member.address);
        }

        if let Some(tracker) = &self.voter_tracker {
            builder = tracker.with_addresses(builder);
        } else if self.is_recovered() && id == LogId::Shards {
            // Starting over without the recovered data would issue fencing tokens a second time.
            builder = builder.join_only();
        } else if self.must_exist && id == LogId::Shards {
            builder = builder.must_exist();
        }

        let journal = self.store.journal(id.name());
        let log = builder
            .start(&self.local.system, journal)
            .await
            .map_err(explain)?;
        self.on_started(id, Arc::new(log.clone())).await?;

        Ok(log)
    }

    /// Returns whether this node has no replica of the log `id` yet, so that its start needs
    /// others.
    pub(crate) async fn is_new(&self, id: LogId<'_>) -> Result<bool, Failure> {
        Ok(!has_replica(&self.store.journal(id.name())).await?)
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
    pub(crate) fn agreed_voters(&self) -> BoxFuture<'_, BTreeSet<NodeName>> {
        Box::pin(async move {
            let topology = &self.local.topology;
            match &self.voter_tracker {
                Some(tracker) => tracker.agreed_voters().await,
                None if topology.voters.is_empty() => [topology.name.clone()].into(),
                None => topology.voters.keys().cloned().collect(),
            }
        })
    }

    /// Waits until the log `id` may start, and returns the members that it has if it is new.
    fn initial_members<'a>(
        &'a self,
        id: LogId<'a>,
    ) -> BoxFuture<'a, Result<Vec<InitialMember>, Failure>> {
        Box::pin(async move {
            let topology = &self.local.topology;
            let mut own = InitialMember {
                node: topology.name.clone(),
                kind: MemberKind::Learner,
                address: String::new(),
            };

            let voters = if let Some(tracker) = &self.voter_tracker {
                let journal = self.store.journal(id.name());
                let voters = tracker.initial_voters(id, &journal).await?;
                voters
                    .into_iter()
                    .map(|voter| (voter, String::new()))
                    .collect()
            } else {
                // A log may be new, but can be created only once the existing data is found.
                if (self.is_recovered() || self.must_exist) && id != LogId::Shards {
                    self.has_joined.wait().await;
                }

                if topology.is_voter() {
                    own.kind = MemberKind::Voter;
                }

                own.address.clone_from(&topology.listen);
                topology.voters.clone()
            };

            let is_listed = voters.contains_key(&own.node);
            let mut members: Vec<_> = voters
                .into_iter()
                .map(|(node, address)| InitialMember {
                    node,
                    kind: MemberKind::Voter,
                    address,
                })
                .collect();
            if !is_listed {
                members.push(own);
            }

            Ok(members)
        })
    }

    fn on_started<'a>(
        &'a self,
        id: LogId<'a>,
        log: Arc<dyn AnyLog>,
    ) -> BoxFuture<'a, Result<(), ClusterError>> {
        Box::pin(async move {
            if let Some(tracker) = &self.voter_tracker {
                tracker.on_log_started(id, log);
                return Ok(());
            }

            if id == LogId::Shards {
                let _ = self.has_joined.set(());
            }

            self.check_members(id.name(), &*log).await
        })
    }

    /// Refuses a lone node that could never reach the other voters of `log`. Warns if
    /// `cluster.voters` was edited, which does not change the role of an existing replica.
    async fn check_members(&self, name: &str, log: &dyn AnyLog) -> Result<(), ClusterError> {
        let Some(raft) = log.raft_handle() else {
            return Ok(());
        };
        let Ok(status) = raft.status().await else {
            return Ok(());
        };

        let topology = &self.local.topology;
        let voters: BTreeSet<_> = status
            .members
            .members()
            .filter(|(_, kind)| kind.is_voting())
            .map(|(replica, _)| replica.node.as_str())
            .collect();
        if topology.is_lone && voters.iter().any(|voter| *voter != topology.name.as_str()) {
            let reason = format!(
                "not set, but the data is from a cluster with the voters {}; start this node with \
                 that cluster's configuration; to run alone, first `greenroom voter remove` the \
                 others, or use `greenroom force-new-cluster` if they are lost",
                Vec::from_iter(voters).join(", ")
            );
            return Err(ClusterError::config("cluster.voters", reason));
        }

        let own = status
            .members
            .members()
            .find(|(replica, _)| replica.node == topology.name);
        if let Some((_, kind)) = own
            && (kind != MemberKind::Learner) != topology.is_voter()
        {
            logging::warn!(
                log = name, node = %topology.name, role = ?kind,
                "this node's role in the log differs from `cluster.voters`; update that key, or \
                 change the role with `greenroom voter`"
            );
        }

        Ok(())
    }
}

fn explain(error: StartError) -> Failure {
    let reason = "is set, but the data directories of all voters are empty; start the node that \
                  has the data with its own `node.name` and `node.data_dir`, and list it in \
                  `cluster.voters`; for a new, empty cluster, set this key to false";
    match error {
        StartError::NotFound => ClusterError::config("cluster.must_exist", reason).into(),
        error => error.into(),
    }
}
