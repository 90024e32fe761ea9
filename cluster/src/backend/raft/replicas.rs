//! The embedded Raft backend: starts the replicas of logs, and the services that are built on them.
//!
//! # Design
//!
//! Every node has a replica of every log, as a voter or as a learner, so all nodes can use all
//! components. The built-in logs start with the node instead of on first use, because the first
//! start of a log needs all voters: a lock that only one node takes would wait forever.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join5};
use futures::{FutureExt, TryFutureExt};
use greenroom::remote::Node;
use greenroom::{Failure, System};
use greenroom_protocols::Membership;
use greenroom_protocols::event_sourcing::EventStoreState;
use greenroom_protocols::journal::JournalStore;
use greenroom_protocols::lock::Locks;
use greenroom_protocols::replicated_log::{
    MemberKind, NodeName, ProposeError, RaftConfig, ReplicatedLog, ReplicatedLogBuilder,
    StateMachine, Status,
};
use greenroom_protocols::saga::SagaStoreState;
use greenroom_protocols::sharding::{Sharding, ShardingConfig};
use greenroom_protocols::two_phase::{DecisionLog, TwoPhaseConfig, run_coordinator_failover};
use tokio::sync::SetOnce;
use tokio::time::timeout;

use crate::bootstrap::VoterTracker;
use crate::discovery::Discovery;
use crate::error::ClusterError;
use crate::registry::Registry;
use crate::split_detector;
use crate::timers::TimerTable;
use crate::topology::Topology;

/// How long a readiness check waits. Kubernetes gives a probe 1 s by default.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_millis(800);

/// How long a learner that is gone stays a member of the logs. A restart usually takes less.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(10);

/// The log of the shard map. Every backup has it, so a recovered cluster must never create it anew.
const SHARDS_LOG: &str = "greenroom.shards";

/// Starts this node's replicas.
pub(crate) struct Replicas {
    pub(crate) system: System,
    pub(crate) node: Node,
    pub(crate) topology: Arc<Topology>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) store: JournalStore,
    pub(crate) raft: RaftConfig,
    /// The directory for the temporary files of state machines.
    pub(crate) scratch_directory: PathBuf,
    /// The log `greenroom.events`, as soon as it has started.
    pub(crate) events: SetOnce<ReplicatedLog<EventStoreState>>,
    pub(crate) discovery: Option<Arc<Discovery>>,
    /// Replaces the voters of the topology if `cluster.expected_voters` is set.
    pub(crate) voter_tracker: Option<Arc<VoterTracker>>,
    #[cfg(feature = "postgres")]
    pub(crate) database: Option<Arc<crate::database::Database>>,
    /// Whether the cluster continues from a backup or from a survivor of another one.
    pub(crate) is_recovered: bool,
    /// Set once the replica of [`SHARDS_LOG`] has started with the listed voters.
    pub(crate) has_joined: SetOnce<()>,
    #[cfg(feature = "etcd")]
    pub(crate) etcd: Option<Arc<crate::etcd::Etcd>>,
}

/// The services that all components of a node share.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) sharding: Sharding,
    pub(crate) events: ReplicatedLog<EventStoreState>,
    /// The lock table. Its leader also runs the singletons.
    pub(crate) locks: ReplicatedLog<Locks>,
    pub(crate) decisions: ReplicatedLog<DecisionLog>,
    pub(crate) timers: ReplicatedLog<TimerTable>,
    /// The store of the sagas, unless they are in PostgreSQL.
    pub(crate) sagas: Option<ReplicatedLog<SagaStoreState>>,
}

impl Replicas {
    /// Starts the replica of the log `name`, and registers it for inspection and readiness.
    pub(crate) async fn start_log<A: StateMachine>(
        &self,
        name: &str,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let log = self.start_replica(name).await?;
        #[cfg(feature = "axum")]
        self.registry.admin.add_log(name, &log);
        self.registry.inspect(|inspector| inspector.log(name, &log));
        let (name, checked) = (name.to_owned(), log.clone());
        let check = move || check_log(name.clone(), checked.clone()).boxed();
        self.registry.add_check(Arc::new(check));
        Ok(log)
    }

    async fn start_replica<A: StateMachine>(
        &self,
        name: &str,
    ) -> Result<ReplicatedLog<A>, Failure> {
        #[cfg(feature = "etcd")]
        if let Some(etcd) = &self.etcd {
            // These logs hold the application's data, and etcd only what coordinates the nodes.
            #[cfg(feature = "postgres")]
            if let Some(database) = &self.database
                && matches!(name, "greenroom.decisions" | "greenroom.timers")
            {
                use greenroom_protocols::replicated_log::external::PostgresLogStore;
                let store = PostgresLogStore::open(&database.postgres, name).await?;
                // A node without the database has another log of this name, and must not lead.
                return Ok(etcd.start_log_in(&format!("postgres/{name}"), store));
            }
            return Ok(etcd.start_log(name));
        }
        let builder = ReplicatedLog::builder(&self.node, name)
            .config(self.raft.clone())
            .scratch_directory(&self.scratch_directory)
            .learner_timeout(LEARNER_TIMEOUT);
        match &self.voter_tracker {
            Some(tracker) => tracker.start_log(self, name, builder).await,
            None => self.start_with_listed_voters(name, builder).await,
        }
    }

    /// Returns the voters and their addresses, as far as they are configured or known.
    pub(crate) fn voters(&self) -> BTreeMap<NodeName, String> {
        match &self.voter_tracker {
            Some(tracker) => tracker.voters(),
            None => self.topology.voters.clone(),
        }
    }

    async fn start_with_listed_voters<A: StateMachine>(
        &self,
        name: &str,
        mut builder: ReplicatedLogBuilder<A>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let topology = &self.topology;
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
        if self.is_recovered && name == SHARDS_LOG {
            builder = builder.join_only();
        } else if self.is_recovered {
            self.has_joined.wait().await;
        }
        let log = builder
            .start(&self.system, self.store.journal(name))
            .await?;
        if name == SHARDS_LOG {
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
        let mut members = status.members.members();
        if let Some((_, kind)) = members.find(|(replica, _)| replica.node == self.topology.name)
            && (kind == MemberKind::Learner) == self.topology.is_voter()
        {
            tracing::warn!(
                log = name, node = %self.topology.name, role = ?kind,
                "this node's role in the log differs from `cluster.voters`; update that key, or \
                 change the role with `greenroom voter`"
            );
        }
    }

    async fn start_built_in<A: StateMachine>(
        &self,
        name: &str,
    ) -> Result<ReplicatedLog<A>, ClusterError> {
        let component = format!("log {name:?}");
        self.registry.start(&component, self.start_log(name)).await
    }

    async fn start_saga_log(&self) -> Result<Option<ReplicatedLog<SagaStoreState>>, ClusterError> {
        #[cfg(feature = "postgres")]
        if self.database.is_some() {
            return Ok(None);
        }
        self.start_built_in("greenroom.sagas").await.map(Some)
    }

    /// Starts the built-in logs and the shard region. The first start waits for all voters.
    pub(crate) async fn start_services(
        &self,
        sharding: ShardingConfig,
        two_phase: TwoPhaseConfig,
        membership: Membership,
    ) -> Result<Services, ClusterError> {
        let logs = try_join5(
            self.start_built_in(SHARDS_LOG),
            self.start_built_in("greenroom.events")
                .inspect_ok(|log| drop(self.events.set(log.clone()))),
            self.start_built_in("greenroom.locks"),
            self.start_built_in("greenroom.decisions"),
            self.start_built_in("greenroom.timers"),
        );
        let ((shards, events, locks, decisions, timers), sagas) =
            try_join(logs, self.start_saga_log()).await?;
        split_detector::start(self, membership, &locks).await?;
        // The node must not receive shards until it has entities to host in them.
        let region = Sharding::builder(&self.node, "greenroom")
            .config(sharding)
            .weight(0);
        let region = async { Ok(region.coordinator_log(&shards).start(&self.system).await?) };
        let sharding = self.registry.start("sharding", region).await?;
        self.registry
            .inspect(|inspector| inspector.sharding("entities", &sharding));
        let (system, log) = (self.system.clone(), decisions.clone());
        tokio::spawn(async move { run_coordinator_failover(&system, &log, two_phase).await });
        Ok(Services {
            sharding,
            events,
            locks,
            decisions,
            timers,
            sagas,
        })
    }
}

/// Checks `log` with a linearizable read, which succeeds only if a quorum confirms the leader and
/// the local replica has applied everything that is committed. The replica must also have its role.
async fn check_log<A: StateMachine>(name: String, log: ReplicatedLog<A>) -> Option<String> {
    let check = async {
        if log.leader().await?.is_none() {
            return Ok(Some("has no leader"));
        }
        log.read(|_| ()).await?;
        Ok::<_, ProposeError>(match log.raft_handle() {
            Some(raft) => check_role(&raft.status().await?),
            None => None,
        })
    };
    let problem = match timeout(CHECK_TIMEOUT, check).await {
        Ok(Ok(problem)) => problem?.to_owned(),
        Ok(Err(error)) => format!("failed: {error}"),
        Err(_) => "has not caught up with a leader".to_owned(),
    };
    Some(format!("log {name:?} {problem}"))
}

/// Returns why a replica does not have its role yet. It serves reads before it votes, and a rolling
/// restart that stopped another voter in between could lose the quorum.
fn check_role(status: &Status) -> Option<&'static str> {
    // While a promotion is in progress, the joint configuration lists the replica with both kinds.
    let staging = (&status.id, MemberKind::Staging);
    if status.members.members().any(|member| member == staging) {
        return Some("has not promoted this node to voter yet");
    }
    // The configuration may still list the replica that this node had before it lost its journal.
    let kind = status.members.kind_of(&status.id);
    kind.is_none()
        .then_some("does not have this node as a member")
}
