//! [`Services`]: the built-in logs, and what runs on them.
//!
//! # Design
//!
//! The built-in logs start with the node instead of on first use, because with Raft the first start
//! of a log needs all voters: a lock that only one node takes would wait forever.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join4;
use futures::{FutureExt, TryFutureExt};
use greenroom::Failure;
use greenroom_durable::store::ReplicatedEntityStore;
use greenroom_protocols::Membership;
use greenroom_protocols::host::Retry;
#[cfg(any(feature = "etcd", feature = "postgres"))]
use greenroom_protocols::lock::announce_reservations;
use greenroom_protocols::lock::{Locks, expire_leases, release_at_shutdown};
use greenroom_protocols::replicated_log::{
    LogProxy, MemberKind, ProposeError, RaftStatus, ReplicatedLog, StateMachine,
};
use greenroom_protocols::sharding::{MemberId, ShardMap, Sharding, ShardingConfig};
use greenroom_protocols::two_phase::{DecisionLog, TwoPhaseConfig, run_coordinator_failover};
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};

use super::data_log::{DataLog, ShardLog};
use super::providers::{Data, Logs, Providers, no_logs};
use super::raft::split_detector;
use crate::config::{BackendKind, Config};
use crate::error::ClusterError;
use crate::node::{AnyLog, LocalNode, LogId, SharedResult};

/// The services that all components of a node share.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) sharding: Sharding,
    pub(crate) locks: ReplicatedLog<Locks>,
    pub(crate) decisions: ReplicatedLog<DecisionLog>,
}

impl Services {
    /// Starts the services in the background. The node fails if they do.
    pub(super) fn spawn(
        providers: &Arc<Providers>,
        config: &Config,
        membership: &Membership,
    ) -> SharedResult<Self> {
        let tasks = &providers.local.tasks;
        let providers = Arc::clone(providers);
        let sharding = config
            .sharding
            .clone()
            .partition_starts(config.postgres.partition_starts());
        let two_phase = config.two_phase.clone();
        let membership = membership.clone();

        tasks.spawn_shared("start of the built-in logs", async move {
            if matches!(providers.logs, Logs::None) {
                return Err(no_logs());
            }

            let services = providers
                .start_services(sharding, two_phase, membership)
                .await;
            if let Err(error) = &services
                && !providers.local.is_shutting_down()
            {
                providers.local.system.fail(error.clone());
            }

            services
        })
    }
}

impl Providers {
    /// Starts the replica of the log `id`, and registers it for inspection and readiness.
    pub(super) async fn start_log<A: StateMachine>(
        &self,
        id: LogId<'_>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let log = self.start_replica(id).await?;
        if let Some(locks) = as_lock_table(&log) {
            #[cfg(any(feature = "etcd", feature = "postgres"))]
            if let Logs::External(member) = &self.logs {
                announce_reservations(locks, id.name(), member.membership()).await?;
            }

            release_at_shutdown(locks).await?;
            let expiry = expire_leases(locks.clone());
            self.local.tasks.spawn("expiry of locks", expiry);
        }

        self.register_log(id.name(), &log);
        self.add_log_check(id, Arc::new(log.clone()));
        Ok(log)
    }

    fn add_log_check(&self, id: LogId<'_>, log: Arc<dyn AnyLog>) {
        let name = id.name().to_owned();
        let registry = &self.local.registry;
        let limit = registry.health.config.timeout;
        let is_optional = matches!(id, LogId::Application(_)) && log.raft_handle().is_some();
        let check = move || {
            if is_optional {
                check_optional_log(name.clone(), Arc::clone(&log), limit).boxed()
            } else {
                check_log(name.clone(), Arc::clone(&log), limit).boxed()
            }
        };

        if self.needs_log(id) {
            registry.add_check(Arc::new(check));
        }
    }

    pub(super) fn register_log<A: StateMachine>(&self, name: &str, log: &ReplicatedLog<A>) {
        let registry = &self.local.registry;
        #[cfg(feature = "axum")]
        registry.admin.add_log(name, log);
        registry.health.add_log(name, log);
        registry.inspect(|inspector| inspector.log(name, log));
    }

    async fn start_built_in<A: StateMachine>(
        &self,
        id: LogId<'_>,
    ) -> Result<ReplicatedLog<A>, ClusterError> {
        let component = format!("log {:?}", id.name());
        self.local
            .registry
            .start(&component, self.start_log(id))
            .await
    }

    /// Starts the data log `id` on embedded Raft, once the log of the `shards` has started.
    async fn start_data_log<A: StateMachine>(
        self: &Arc<Self>,
        id: LogId<'static>,
        shards: &SetOnce<ShardLog>,
    ) -> Result<LogProxy<A>, ClusterError> {
        let start = async { DataLog::start(self, id, shards.wait().await).await };
        let component = format!("log {:?}", id.name());
        self.local.registry.start(&component, start).await
    }

    /// Starts the event log, and sets [`events`](Self::events).
    async fn start_entity_store(
        self: &Arc<Self>,
        shards: &SetOnce<ShardLog>,
    ) -> Result<(), ClusterError> {
        let store = match self.kind {
            // The entities are in the database, which is also the only place where they could be.
            BackendKind::Postgres => return Ok(()),
            BackendKind::Raft => {
                let proxy = self.start_data_log(LogId::Events, shards).await?;
                if let (Logs::Raft(raft), Data::Embedded) = (&self.logs, &self.data) {
                    raft.start_purger(&proxy);
                }

                ReplicatedEntityStore::start(&self.local.system, &proxy)
                    .await
                    .map_err(|error| ClusterError::start("the entity store", error))?
            }
            BackendKind::Etcd | BackendKind::ElectionOnly => {
                ReplicatedEntityStore::new(&self.start_built_in(LogId::Events).await?)
            }
        };

        let _ = self.events.set(store);
        Ok(())
    }

    /// Starts the built-in logs and the shard region. The first start waits for all voters.
    async fn start_services(
        self: &Arc<Self>,
        sharding: ShardingConfig,
        two_phase: TwoPhaseConfig,
        membership: Membership,
    ) -> Result<Services, ClusterError> {
        // The entity store waits for the shard log, and the check of the data location waits for
        // the entity store. So each is made available as soon as it has started.
        let started = SetOnce::new();
        let start_shards = self.start_built_in(LogId::Shards).inspect_ok(|log| {
            let _ = started.set(log.clone());
        });

        let (shards, (), locks, decisions) = try_join4(
            start_shards,
            self.start_entity_store(&started),
            self.start_built_in(LogId::Locks),
            self.start_built_in(LogId::Decisions),
        )
        .await?;

        let local = &self.local;
        let registry = &self.local.registry;
        split_detector::start(local, membership, &shards).await?;

        let check = check_shard_count(local.clone(), shards.clone(), sharding.values().shard_count);
        local.tasks.spawn("shard count check", check);

        // The node must not receive shards until it has actors to host in them.
        let region = Sharding::builder(&local.node, "greenroom")
            .config(sharding)
            .weight(0);
        let start = async { Ok(region.coordinator_log(&shards).start(&local.system).await?) };
        let sharding = registry.start("sharding", start).await?;
        registry.inspect(|inspector| inspector.sharding("region", &sharding));

        let system = local.system.clone();
        let log = decisions.clone();
        let failover = async move { run_coordinator_failover(&system, &log, two_phase).await };
        local.tasks.spawn("coordinator failover", failover);

        Ok(Services {
            sharding,
            locks,
            decisions,
        })
    }
}

fn as_lock_table<A: StateMachine>(log: &ReplicatedLog<A>) -> Option<&ReplicatedLog<Locks>> {
    <dyn Any>::downcast_ref(log)
}

/// Fails a node that joins with another number of shards. It would never get a lease.
async fn check_shard_count(local: LocalNode, shards: ShardLog, own: u32) {
    let count = |map: &ShardMap<MemberId>| Some(map.owners(map.actor_types().next()?).len());
    let retry = Retry::fixed(Duration::from_secs(1), &local.system);
    if let Ok(Some(count)) = retry.run(|| shards.read(count), |_| true).await
        && count != own as usize
    {
        let reason = format!(
            "is {own}, but the cluster has {count} shards; set it to that, and start this node \
             with an empty data directory"
        );
        local
            .system
            .fail(ClusterError::config("sharding.shard_count", reason));
    }
}

/// Checks `log` with a linearizable read, which succeeds only if a quorum confirms the leader and
/// the local replica has applied everything that is committed. The replica must also have its role.
pub(super) async fn check_log(
    name: String,
    log: Arc<dyn AnyLog>,
    limit: Duration,
) -> Option<String> {
    let check = async {
        if log.leader().await?.is_none() {
            return Ok(Some("has no leader"));
        }

        log.catch_up().await?;
        Ok::<_, ProposeError>(match log.raft_handle() {
            Some(raft) => check_role(&raft.status().await?),
            None => None,
        })
    };

    let problem = match timeout(limit, check).await {
        Ok(Ok(problem)) => problem?.to_owned(),
        Ok(Err(error)) => format!("failed: {error}"),
        Err(_) => "has not caught up with a leader".to_owned(),
    };
    Some(format!("log {name:?} {problem}"))
}

/// Checks a log that other nodes may not have, because they run another release. If it had to have
/// a leader, a rollout that waits for each node would stop at the first one. The built-in logs show
/// whether the cluster has a quorum.
async fn check_optional_log(name: String, log: Arc<dyn AnyLog>, limit: Duration) -> Option<String> {
    let started_at = Instant::now();
    let status = match timeout(limit, log.raft_handle()?.status()).await {
        Ok(Ok(status)) => status,
        Ok(Err(error)) => return Some(format!("log {name:?} failed: {error}")),
        Err(_) => return Some(format!("log {name:?} does not respond")),
    };

    // A replica awaits a join only if a running peer has the log. If this one replaces a voter, the
    // rollout must not go on without it.
    if status.leader.is_some() || status.is_awaiting_join {
        return check_log(name, log, limit.saturating_sub(started_at.elapsed())).await;
    }

    // Of the problems with the role, only this one ends without a leader.
    let problem = check_role(&status).filter(|_| status.is_starting)?;
    Some(format!("log {name:?} {problem}"))
}

/// Returns why a replica does not have its role yet. It serves reads before it votes, and a rolling
/// restart that stopped another voter in between could lose the quorum.
fn check_role(status: &RaftStatus) -> Option<&'static str> {
    // While a promotion is in progress, the joint configuration lists the replica with both kinds.
    let staging = (&status.id, MemberKind::Staging);
    if status.members.members().any(|member| member == staging) {
        return Some("has not promoted this node to voter yet");
    }

    // The configuration may still list the replica that this node had before it lost its journal.
    match status.members.kind_of(&status.id) {
        None => Some("does not have this node as a member"),
        Some(kind) if kind.is_voting() && status.is_starting => {
            Some("gets this node's vote only one election timeout after its start")
        }
        Some(_) => None,
    }
}
