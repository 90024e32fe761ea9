//! [`Prepared`]: what a node on PostgreSQL alone works out before it opens its port.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use greenroom::remote::{NodeBuilder, NodeBuilderExt, NodeKey};
use greenroom_durable::postgres::Databases;
use greenroom_protocols::postgres::{Postgres, PostgresError};
use greenroom_protocols::replicated_log::external::{ClusterState, ClusterTables, Label};
use tokio::net::lookup_host;

use super::database::{explain, first_database, list, schema, within};
use super::directory::Directory;
use super::mark;
use crate::backend::shared_settings;
use crate::backend::storage::REPLICATED_DIR;
use crate::backend::system_name::{self, Place};
use crate::config::{BackendKind, Config};
use crate::error::ClusterError;

/// Addresses that are reserved for documentation, so that only a default route leads to them.
const ELSEWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// The identity of this process in a cluster on PostgreSQL alone.
pub(crate) struct Prepared {
    /// `None` if the node has a certificate.
    pub(super) key: Option<NodeKey>,
    pub(super) directory: Arc<Directory>,
}

impl Prepared {
    /// Completes `config` with the cluster's ID, a name and an address. It writes nothing.
    pub(crate) async fn new(config: &mut Config) -> Result<Self, ClusterError> {
        shared_settings::check_etcd_cluster(config)?;
        shared_settings::check_no_replicas(config)?;

        let postgres = first_database(config)?;
        let checked = check_labels(config, &postgres).await;
        checked.map_err(|error| explain(config, &error))??;

        let state = within(ClusterTables::inspect(&postgres)).await;
        let state = state.map_err(|error| explain(config, &error))?;
        config.cluster_id = cluster_id(config, state)?;

        #[allow(
            clippy::disallowed_methods,
            reason = "two processes with the same seed must not share a name"
        )]
        let process = RandomState::new().hash_one(());
        if config.node_name.is_none() {
            config.node_name = Some(format!("node-{process:016x}"));
            config.has_generated_name = true;
        }

        choose_address(config, &postgres).await;

        let key = if config.tls.is_enabled() {
            None
        } else {
            let key = NodeKey::generate();
            Some(key.map_err(|error| ClusterError::start("the node", error))?)
        };

        let directory = Directory::new(process.cast_signed(), config.postgres.lease_ttl);
        Ok(Self {
            key,
            directory: Arc::new(directory),
        })
    }

    /// Makes `node` authenticate itself and its peers with the keys in the database.
    pub(crate) fn secure(&self, node: NodeBuilder) -> NodeBuilder {
        match &self.key {
            Some(key) => node.published_key(key.clone(), self.directory.clone()),
            None => node,
        }
    }
}

/// Refuses a new node on Raft or etcd whose schema belongs to another system, or to a cluster on
/// PostgreSQL alone, before it creates files that would keep it from following the advice.
pub(in crate::backend) async fn check_schema(config: &Config) -> Result<(), ClusterError> {
    if !config.uses_postgres() || config.data_dir.join(REPLICATED_DIR).exists() {
        return Ok(());
    }

    // Opening the databases reports any other error.
    let postgres = first_database(config)?;
    let Ok(checked) = check_labels(config, &postgres).await else {
        return Ok(());
    };
    checked?;

    match within(ClusterTables::inspect(&postgres)).await {
        Err(error @ PostgresError::Mismatch(_)) => Err(explain(config, &error)),
        _ => Ok(()),
    }
}

/// Describes a running node, if the databases have the format of an earlier release.
pub(in crate::backend) async fn find_old_node(
    config: &Config,
) -> Result<Option<String>, ClusterError> {
    let list = list(config)?;
    let find = async {
        if !config.uses_postgres() || !Databases::are_outdated(&list).await? {
            return Ok(None);
        }

        // Any node uses all databases, and no schema is migrated before the first.
        let (first, _) = &list[0];
        let is_alone = config.backend() == BackendKind::Postgres;
        let is_running = Databases::is_in_use(first).await?
            || (is_alone && ClusterTables::has_running_member(&first.for_tool()).await?);
        Ok(is_running.then(|| format!("a node uses {}", first.location())))
    };

    find.await.map_err(|error| explain(config, &error))
}

/// Returns whether the database has a cluster named `cluster` that may be that of this node.
pub(in crate::backend) async fn has_data_of(
    config: &Config,
    cluster: &str,
) -> Result<bool, ClusterError> {
    let postgres = first_database(config)?.schema(&schema(cluster));
    let find = async {
        let owner = ClusterTables::label(&postgres, Label::System).await?;
        if let (Some(owner), Some(own)) = (&owner, &config.system_name)
            && owner != own
        {
            return Ok(false);
        }
        ClusterTables::has_store(&postgres).await
    };

    match within(find).await {
        // The node can have stored nothing in a schema that its role may not use.
        Err(error) if !error.is_transient() => Ok(false),
        // Like the start, this goes on without the first of several databases.
        Err(_) if config.backend() != BackendKind::Postgres && list(config)?.len() > 1 => Ok(false),
        found => found.map_err(|error| explain(config, &error)),
    }
}

/// Refuses a node that lacks the cluster's mark, and one without a cluster name if the schema
/// belongs to another system. The outer error means that the database cannot be read.
async fn check_labels(
    config: &Config,
    postgres: &Postgres,
) -> Result<Result<(), ClusterError>, PostgresError> {
    let recorded = within(ClusterTables::label(postgres, Label::Mark)).await?;
    if let Err(error) = mark::compare(config, recorded.as_deref(), postgres) {
        return Ok(Err(error));
    }

    let Some(own) = config.required_system() else {
        return Ok(Ok(()));
    };

    let recorded = within(ClusterTables::label(postgres, Label::System)).await?;
    let place = Place::Postgres(postgres);
    Ok(system_name::compare(own, recorded.as_deref(), place))
}

/// Returns the ID with which the node joins or creates the cluster.
fn cluster_id(config: &Config, state: Option<ClusterState>) -> Result<u8, ClusterError> {
    let Some(state) = state else {
        if config.must_exist {
            let reason = "is set, but the database has no such cluster; correct `postgres.url` and \
                          `cluster.name`, or remove this key to create one";
            return Err(ClusterError::config("cluster.must_exist", reason));
        }
        return Ok(config.cluster_id);
    };

    let stored = state.cluster_id;
    let problem = if state.is_restored {
        "the database was restored from a dump, or is a copy of another one"
    } else if state.has_lost_data {
        "a node has found that the database has lost commits"
    } else if stored < config.cluster_id {
        "the database has a lower ID than this key, so it may have been restored"
    } else {
        return Ok(stored);
    };

    Err(ClusterError::config(
        "cluster.id",
        format!(
            "{problem}, and fencing tokens could be issued twice; run `greenroom raise-cluster-id \
             N`, where N is above {stored} and above the ID of every earlier recovery"
        ),
    ))
}

/// Fills in the address of this host, unless the configuration has a specific one.
async fn choose_address(config: &mut Config, postgres: &Postgres) {
    if config.advertise.is_some() {
        return;
    }

    match config.listen.as_deref().map(str::parse::<SocketAddr>) {
        None => {
            let any_port = SocketAddr::new(own_ip(postgres).await, 0);
            config.listen = Some(any_port.to_string());
        }
        Some(Ok(listen)) if listen.ip().is_unspecified() && listen.port() != 0 => {
            let address = SocketAddr::new(own_ip(postgres).await, listen.port());
            config.advertise = Some(address.to_string());

            // `0.0.0.0` stands for any address, but its socket would accept none of IPv6.
            if listen.is_ipv4() && address.is_ipv6() {
                let any_address = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), listen.port());
                config.listen = Some(any_address.to_string());
            }
        }
        Some(_) => {}
    }
}

/// Returns the address from which this host reaches the database. Each node reaches that too, so
/// they most likely share this network. If the database or a proxy for it is on this host, the
/// default route decides.
async fn own_ip(postgres: &Postgres) -> IpAddr {
    let mut destinations = Vec::new();
    for server in ClusterTables::remote_servers(postgres) {
        let resolved = lookup_host(server).await.into_iter().flatten();
        destinations.extend(resolved.map(|address| address.ip()));
    }
    destinations.extend(ELSEWHERE);

    best_source(destinations.into_iter().filter_map(source_ip))
}

/// Returns the first of `sources` that other hosts are most likely to reach. On EKS with IPv6, a
/// Pod reaches a database with IPv4 from a link-local address that exists only on its own host.
fn best_source(sources: impl Iterator<Item = IpAddr>) -> IpAddr {
    let is_link_local = |source: &IpAddr| match source {
        IpAddr::V4(source) => source.is_link_local(),
        IpAddr::V6(source) => source.is_unicast_link_local(),
    };

    let external = sources.filter(|source| !source.is_loopback());
    let best = external.min_by_key(is_link_local);
    best.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Asks the routing table for the source address of packets to `destination`. It sends none.
fn source_ip(destination: IpAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };

    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    // Any port has the same route.
    socket.connect((destination, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_address_is_the_last_resort() {
        for (sources, expected) in [
            ("127.0.0.1 10.0.0.1 10.0.0.2", "10.0.0.1"),
            ("169.254.172.2 169.254.172.2 fd00::2", "fd00::2"),
            ("127.0.0.1 169.254.0.1", "169.254.0.1"),
            ("::1", "127.0.0.1"),
        ] {
            let sources = sources.split(' ').map(|source| source.parse().unwrap());
            assert_eq!(best_source(sources).to_string(), expected);
        }
    }
}
