//! [`Providers`]: the systems that hold a node's logs and data, as the configuration selects them.

use std::collections::BTreeSet;
#[cfg(any(feature = "etcd", feature = "postgres"))]
use std::sync::Arc;

use greenroom::Failure;
use greenroom::remote::NodeBuilder;
use greenroom_durable::store::ReplicatedEntityStore;
use greenroom_protocols::Membership;
#[cfg(all(feature = "etcd", feature = "postgres"))]
use greenroom_protocols::replicated_log::external::PostgresLogStore;
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::disk_space::DiskSpace;
#[cfg(any(feature = "etcd", feature = "postgres"))]
use super::external::Member;
#[cfg(feature = "postgres")]
use super::postgres::{self, Database, Prepared};
use super::raft::Raft;
use super::storage::{self, OpenStores, Stores};
use super::{old_nodes, shared_settings};
use crate::config::{BackendKind, Config};
use crate::error::ClusterError;
use crate::node::{LocalNode, LogId};

/// A backend that is open, but has started nothing that involves other nodes.
pub(crate) struct Providers {
    pub(super) local: LocalNode,
    pub(super) kind: BackendKind,
    pub(super) logs: Logs,
    pub(super) data: Data,
    pub(super) stores: Stores,
    /// `None` if the node has no replicas in `node.data_dir`.
    pub(super) disk: Option<DiskSpace>,
    /// Whether the node's name will differ after a restart.
    pub(super) has_generated_name: bool,
    /// The store in the event log, as soon as it has started.
    pub(super) events: SetOnce<ReplicatedEntityStore>,
    /// The names of the data logs in which this node does not vote.
    pub(super) remote_logs: Mutex<BTreeSet<&'static str>>,
}

/// The provider of the replicated logs and the voters.
pub(super) enum Logs {
    Raft(Box<Raft>),
    /// etcd, or PostgreSQL alone.
    #[cfg(any(feature = "etcd", feature = "postgres"))]
    External(Arc<Member>),
    /// The node has only a Kubernetes Lease. Without voters, each Pod of a Deployment would be a
    /// cluster of its own, in which every lock is free.
    None,
}

/// The provider of the entity store, the saga store and the node's journals.
pub(super) enum Data {
    /// The built-in logs, and the local store for journals.
    Embedded,
    #[cfg(feature = "postgres")]
    Postgres(Arc<Database>),
    /// The node is on etcd, and has no database.
    #[cfg(feature = "etcd")]
    None,
}

/// Returns the error of a component that needs shared state, on a node with [`Logs::None`].
pub(super) fn no_logs() -> ClusterError {
    let reason = "a Lease supports only elections and singletons; for other components, also set \
                  `postgres.url`, `cluster.voters`, `cluster.expected_voters` or `etcd.endpoints`";
    ClusterError::config("kubernetes.lease", reason)
}

/// Returns the error of a component that needs durable storage, on a node with [`Data::None`].
#[cfg(feature = "etcd")]
pub(super) fn no_database() -> ClusterError {
    let reason = "not set, and etcd stores no events, sagas or journals; give a database";
    ClusterError::config("postgres.url", reason)
}

/// Returns the error of `what`, which is kept under the name of a node that has generated its name.
pub(super) fn needs_name(what: &str) -> ClusterError {
    let reason = format!(
        "not set, but {what} belongs to the name of its node, and a generated name changes at each \
         start; give each node its own name, which stays the same across restarts"
    );
    ClusterError::config("node.name", reason)
}

/// What the backend works out before the node opens its port.
#[derive(Default)]
pub(crate) struct Preparation {
    #[cfg(feature = "postgres")]
    postgres: Option<Prepared>,
}

impl Preparation {
    /// Completes `config` with what a node on PostgreSQL alone reads or chooses by itself.
    #[cfg(feature = "postgres")]
    pub(crate) async fn new(config: &mut Config) -> Result<Self, ClusterError> {
        let mut preparation = Self::default();
        if config.backend() == BackendKind::Postgres {
            preparation.postgres = Some(Prepared::new(config).await?);
        } else {
            postgres::check_schema(config).await?;
        }
        Ok(preparation)
    }

    #[cfg(not(feature = "postgres"))]
    pub(crate) async fn new(_: &mut Config) -> Result<Self, ClusterError> {
        Ok(Self::default())
    }

    /// Gives `node` the credentials that the backend provides, if any.
    pub(crate) fn secure(&self, node: NodeBuilder) -> NodeBuilder {
        #[cfg(feature = "postgres")]
        if let Some(prepared) = &self.postgres {
            return prepared.secure(node);
        }
        node
    }
}

impl Providers {
    /// Opens the files, or the `custom` storage, and connects to etcd and PostgreSQL. Refuses data
    /// that belongs to another node, cluster or system.
    pub(crate) async fn open(
        local: &LocalNode,
        config: &Config,
        custom: Option<OpenStores>,
        #[cfg_attr(not(feature = "postgres"), allow(unused_variables))] preparation: Preparation,
    ) -> Result<Self, ClusterError> {
        let kind = config.backend();
        let has_files = custom.is_none() && kind == BackendKind::Raft;

        #[cfg(feature = "postgres")]
        old_nodes::wait_until_stopped(local, || postgres::find_old_node(config)).await?;

        let (logs, stores) = open_logs(local, config, custom).await?;

        let data = match kind {
            #[cfg(feature = "etcd")]
            BackendKind::Etcd => Data::None,
            _ => Data::Embedded,
        };

        #[cfg(feature = "postgres")]
        let expected_id = super::data_location::recorded_database_id(&stores.replicated).await;
        #[cfg(feature = "postgres")]
        let data = Database::open(&local.system, config, expected_id.as_deref())
            .await?
            .map_or(data, Data::Postgres);

        #[cfg(feature = "postgres")]
        let logs = match (&data, preparation.postgres) {
            (Data::Postgres(database), Some(prepared)) => {
                Logs::External(postgres::join(local, config, database, prepared).await?)
            }
            _ => logs,
        };

        Ok(Self {
            local: local.clone(),
            kind,
            logs,
            data,
            stores,
            disk: has_files.then(|| DiskSpace::new(config)),
            has_generated_name: config.has_generated_name,
            events: SetOnce::new(),
            remote_logs: Mutex::default(),
        })
    }

    /// Starts to look for the other nodes, and passes their addresses to `membership`.
    pub(super) async fn find_peers(
        &mut self,
        config: &Config,
        membership: &Membership,
    ) -> Result<(), ClusterError> {
        match &mut self.logs {
            Logs::Raft(raft) => {
                self.data.claim_location(&self.stores.replicated).await?;
                self.stores.record_system(config).await?;
                raft.start_discovery(config, membership).await?;
            }
            #[cfg(any(feature = "etcd", feature = "postgres"))]
            Logs::External(member) => member.attach(membership),
            Logs::None => {}
        }

        Ok(())
    }

    /// Returns whether the node is ready only while the log `id` is available. It is not if the log
    /// is in one of several databases, because the node can still serve the shards of the others.
    pub(super) fn needs_log(&self, id: LogId<'_>) -> bool {
        match (self.kind, &self.data, id) {
            #[cfg(all(feature = "etcd", feature = "postgres"))]
            (BackendKind::Etcd, Data::Postgres(database), LogId::Decisions) => {
                database.databases.list().len() == 1
            }
            _ => true,
        }
    }

    /// Starts this node's replica of the log `id`.
    pub(super) async fn start_replica<A: StateMachine>(
        &self,
        id: LogId<'_>,
    ) -> Result<ReplicatedLog<A>, Failure> {
        match &self.logs {
            Logs::Raft(raft) => raft.start_log(id).await,
            #[cfg(any(feature = "etcd", feature = "postgres"))]
            Logs::External(member) => {
                let name = id.name();
                // This log holds the application's data, and etcd only what coordinates the nodes.
                #[cfg(all(feature = "etcd", feature = "postgres"))]
                if let (BackendKind::Etcd, Data::Postgres(database), LogId::Decisions) =
                    (self.kind, &self.data, id)
                {
                    let store =
                        PostgresLogStore::open(&database.databases.unsharded(), name).await?;
                    // A node without the database has another log of this name, and must not lead.
                    return Ok(member.start_log_in(&format!("postgres/{name}"), Box::new(store)));
                }

                Ok(member.start_log(name))
            }
            Logs::None => Err(no_logs().into()),
        }
    }
}

/// On PostgreSQL alone, it returns no logs yet, because they need the open database.
async fn open_logs(
    local: &LocalNode,
    config: &Config,
    custom: Option<OpenStores>,
) -> Result<(Logs, Stores), ClusterError> {
    let system = &local.system;
    let has_data_dir = custom.is_none();
    if has_data_dir {
        shared_settings::check_etcd_cluster(config)?;
    }

    #[cfg(feature = "etcd")]
    if config.etcd.is_enabled() {
        shared_settings::check_no_replicas(config)?;
        super::abandoned_data::check_etcd(config, local).await?;
        let member = super::etcd::join(local, config).await?;
        if has_data_dir {
            shared_settings::record_etcd_cluster(config);
        }

        let stores = custom.unwrap_or_else(|| storage::diskless(config, no_database()));
        return Ok((Logs::External(member), Stores::open(system, stores).await?));
    }

    #[cfg(feature = "postgres")]
    if config.backend() == BackendKind::Postgres {
        let stores = custom.unwrap_or_else(storage::in_database);
        return Ok((Logs::None, Stores::open(system, stores).await?));
    }

    if config.backend() == BackendKind::ElectionOnly {
        let stores = custom.unwrap_or_else(|| storage::refusing(no_logs()));
        return Ok((Logs::None, Stores::open(system, stores).await?));
    }

    let stores = match custom {
        Some(custom) => custom,
        None => storage::files(config).await?,
    };
    let stores = Stores::open(system, stores).await?;
    if stores.are_outdated().await {
        old_nodes::wait_until_stopped(local, || old_nodes::find_voter(local, config)).await?;
    }

    stores.claim(local.node.name(), config).await?;

    if has_data_dir {
        shared_settings::check_data_dir(config)?;
        super::abandoned_data::record_last_system(config);
    }

    let raft = Raft::start(local, config, &stores.replicated).await?;
    Ok((Logs::Raft(Box::new(raft)), stores))
}
