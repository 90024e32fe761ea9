//! [`Backend`]: supplies the logs, the election, the journals and the stores of a node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::Failure;
#[cfg(feature = "postgres")]
use greenroom_durable::store::PostgresEntityStore;
use greenroom_durable::store::{EntityStore, ReplicatedEntityStore};
use greenroom_protocols::Membership;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::lock::singleton_election;
#[cfg(feature = "rate-limit")]
use greenroom_protocols::rate_limit::ConfirmLeader;
use greenroom_protocols::replicated_log::{
    LeaderElection, LogElectionExt, MemberKind, NodeName, ReplicatedLog, ReplicatedLogExt,
    StateMachine,
};
use greenroom_protocols::sharding::Sharding;
use tokio::sync::OnceCell;
use tokio::time::timeout;

#[cfg(any(feature = "etcd", feature = "postgres"))]
use super::providers::Data;
#[cfg(feature = "etcd")]
use super::providers::no_database;
use super::providers::{Logs, Providers, needs_name, no_logs};
use super::registered_peer::RegisteredPeer;
use super::services::Services;
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::{LogId, SharedResult};

/// How long the start of a new log waits for the other voters to open it. If they run the same
/// release and have started together, that takes a few hundred milliseconds.
const NEW_LOG_WAIT: Duration = Duration::from_secs(2);

/// The running backend of a node.
pub(crate) struct Backend {
    pub(super) providers: Arc<Providers>,
    services: SharedResult<Services>,
    /// The election on a Kubernetes Lease, if one is configured.
    lease: Option<LeaderElection>,
    /// Starts the election of a singleton on a Lease of its own, in that case.
    #[cfg(feature = "kubernetes")]
    singleton_leases: Option<super::lease::Leases>,
    pub(super) location_check: OnceCell<Result<(), ClusterError>>,
}

impl Backend {
    /// Starts to find the other nodes, and starts the services in the background.
    pub(crate) async fn start(
        mut providers: Providers,
        config: &Config,
        membership: &Membership,
    ) -> Result<Arc<Self>, ClusterError> {
        providers.find_peers(config, membership).await?;

        let local = providers.local.clone();
        #[cfg(feature = "kubernetes")]
        let (lease, singleton_leases) = super::lease::start(&local, &config.kubernetes)?.unzip();
        #[cfg(not(feature = "kubernetes"))]
        let lease = None;

        #[cfg(feature = "postgres")]
        if let Data::Postgres(database) = &providers.data {
            database.register(&local.registry);
        }

        let providers = Arc::new(providers);
        if let Some(disk) = providers.disk.clone() {
            disk.start(&providers);
        }

        let backend = Arc::new(Self {
            services: Services::spawn(&providers, config, membership),
            providers,
            lease,
            #[cfg(feature = "kubernetes")]
            singleton_leases,
            location_check: OnceCell::new(),
        });
        backend.add_local_checks();

        let checker = Arc::clone(&backend);
        let check = async move { checker.check_data_location_at_start().await };
        local.tasks.spawn("data location check", check);
        Ok(backend)
    }

    /// Returns whether the node has replicated logs. Otherwise it has only the election.
    pub(crate) fn has_logs(&self) -> bool {
        !matches!(self.providers.logs, Logs::None)
    }

    /// Refuses a component that needs shared state if the node has only the election.
    pub(crate) fn require_logs(&self) -> Result<(), ClusterError> {
        if self.has_logs() {
            Ok(())
        } else {
            Err(no_logs())
        }
    }

    /// Waits until the services have started.
    pub(crate) async fn services(&self) -> Result<Services, ClusterError> {
        self.services.clone().await
    }

    /// Returns whether the services have neither started nor failed yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.services.peek().is_none()
    }

    /// Returns the ID that the cluster's PostgreSQL databases share, if it has any.
    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub(crate) fn store_id(&self) -> Option<String> {
        #[cfg(feature = "postgres")]
        if let Data::Postgres(database) = &self.providers.data {
            return Some(database.databases.id().to_owned());
        }
        None
    }

    pub(crate) fn has_services(&self) -> bool {
        self.sharding().is_some()
    }

    /// Returns the current voters of a built-in log, which an operator may have changed. Empty
    /// unless it runs on the embedded Raft, and responds.
    pub(crate) async fn current_voters(&self) -> Vec<NodeName> {
        let services = self.services.peek().and_then(|result| result.as_ref().ok());
        let Some(raft) = services.and_then(|services| services.locks.raft_handle()) else {
            return Vec::new();
        };
        let Ok(status) = raft.status().await else {
            return Vec::new();
        };

        let members = status.members.members();
        let voters = members.filter(|(_, kind)| *kind == MemberKind::Voter);
        voters.map(|(replica, _)| replica.node.clone()).collect()
    }

    /// Returns the shard region, if the services have started.
    pub(crate) fn sharding(&self) -> Option<&Sharding> {
        let services = self.services.peek()?.as_ref().ok()?;
        Some(&services.sharding)
    }

    /// Returns some of the other nodes that run according to the external store. Empty with Raft,
    /// whose leaders notice by themselves that they are isolated.
    pub(crate) fn registered_peers(&self) -> Vec<RegisteredPeer> {
        match &self.providers.logs {
            #[cfg(any(feature = "etcd", feature = "postgres"))]
            Logs::External(member) => member.peers(),
            _ => Vec::new(),
        }
    }

    /// Returns how long a write to the replicas of the logs takes.
    pub(crate) fn log_write_latency(&self) -> Duration {
        self.providers.stores.replicated.write_latency()
    }

    /// Starts this node's replica of the application's log `name`.
    ///
    /// In a rolling deployment, the other voters open a new log only once this node is ready. So if
    /// they are late, the start continues in the background.
    pub(crate) async fn start_log<A: StateMachine>(
        &self,
        name: &str,
    ) -> Result<ReplicatedLog<A>, Failure> {
        let providers = Arc::clone(&self.providers);
        let log_name = name.to_owned();
        let mut start =
            async move { providers.start_log(LogId::Application(&log_name)).await }.boxed();

        if !self.wait_for_cluster_if_new(name).await? {
            return start.await;
        }

        if let Ok(started) = timeout(NEW_LOG_WAIT, &mut start).await {
            return started;
        }

        let local = self.providers.local.clone();
        let component = format!("log {name:?}");
        let start = start.map(move |started| {
            let error = |failure| ClusterError::start(&component, failure);
            match started.map_err(error) {
                Ok(log) => return Some(log),
                Err(_) if local.is_shutting_down() => {}
                Err(error) => local.system.fail(error),
            }
            None
        });

        let local = &self.providers.local;
        let (log, task) = ReplicatedLog::starting(&local.system, start.boxed());
        local.tasks.spawn("start of a log", task);
        Ok(log)
    }

    /// Returns whether the log `name` needs the other voters for its start. If so, first waits
    /// until the cluster exists.
    fn wait_for_cluster_if_new<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let is_new = match &self.providers.logs {
                Logs::Raft(raft) => raft.is_new(LogId::Application(name)).await?,
                _ => false,
            };

            if is_new {
                self.services().await?;
            }
            Ok(is_new)
        })
    }

    /// Returns the election of the cluster's leader.
    pub(crate) fn election(&self) -> BoxFuture<'_, Result<LeaderElection, ClusterError>> {
        Box::pin(async move {
            match &self.lease {
                Some(lease) => Ok(lease.clone()),
                None => Ok(self.services().await?.locks.election()),
            }
        })
    }

    /// Enters this node into the election of the node that runs the singleton `name`.
    pub(crate) fn singleton_election<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<LeaderElection, ClusterError>> {
        Box::pin(async move {
            #[cfg(feature = "kubernetes")]
            if let Some(leases) = &self.singleton_leases {
                return Ok(leases.start_singleton(name));
            }

            let node = self.providers.local.node.name();
            Ok(singleton_election(
                &self.services().await?.locks,
                node,
                name,
            ))
        })
    }

    /// Returns a function that finds the cluster's current leader, if this node can.
    #[cfg(feature = "rate-limit")]
    pub(crate) fn leader_confirmation(&self) -> ConfirmLeader {
        let (services, lease) = (self.services.clone(), self.lease.clone());
        Arc::new(move || {
            let (services, lease) = (services.clone(), lease.clone());
            Box::pin(async move {
                let leader = if let Some(lease) = lease {
                    lease.leader().await
                } else {
                    // A replica that is cut off can still name the last leader that it has seen.
                    let locks = services.await.ok()?.locks;
                    locks.read(|_| ()).await.ok()?;
                    locks.leader().await
                };
                leader.ok()??.node.parse().ok()
            })
        })
    }

    /// Returns this node's journal `name`, which is durable but not replicated.
    pub(crate) fn journal(&self, name: &str) -> Result<Journal, ClusterError> {
        if self.providers.has_generated_name {
            return Err(needs_name(&format!("the journal {name:?}")));
        }

        #[cfg(feature = "postgres")]
        if let Data::Postgres(database) = &self.providers.data {
            let node = self.providers.local.node.name();
            return Ok(database.journals.journal(format!("nodes/{node}/{name}")));
        }

        Ok(self.providers.stores.local.journal(name))
    }

    /// Opens the store of all durable entities.
    pub(crate) async fn open_entity_store(&self) -> Result<Arc<dyn EntityStore>, Failure> {
        self.check_data().await?;

        #[cfg(feature = "postgres")]
        if let Data::Postgres(database) = &self.providers.data {
            let system = &self.providers.local.system;
            let store = PostgresEntityStore::partitioned(system, &database.databases);
            return Ok(Arc::new(store));
        }

        Ok(Arc::new(self.embedded_store().await?))
    }

    /// Waits until the store in the event log has started. A cluster on PostgreSQL alone has none.
    pub(crate) async fn embedded_store(&self) -> Result<ReplicatedEntityStore, ClusterError> {
        self.services().await?;
        let store = self.providers.events.get().cloned();
        Ok(store.expect("the services include the event log"))
    }

    /// Returns whether the configuration has a place for events and sagas.
    pub(crate) fn has_entity_store(&self) -> bool {
        #[cfg(feature = "etcd")]
        if matches!(self.providers.data, Data::None) {
            return false;
        }

        self.has_logs()
    }

    /// Returns whether a journal can store anything. A node with only an election opens no files,
    /// and neither does one on etcd without a database.
    #[cfg(feature = "crdt")]
    pub(super) fn has_storage(&self) -> bool {
        #[cfg(feature = "etcd")]
        if matches!(self.providers.data, Data::None) {
            return false;
        }
        self.has_logs()
    }

    /// Checks that this node has a place for events and sagas, and that it is the cluster's.
    async fn check_data(&self) -> Result<(), ClusterError> {
        #[cfg(feature = "etcd")]
        if matches!(self.providers.data, Data::None) {
            return Err(no_database());
        }

        self.check_data_location().await
    }
}
