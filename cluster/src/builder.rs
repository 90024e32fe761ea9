//! [`ClusterBuilder`]: configures and starts a node.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use futures::future::BoxFuture;
use greenroom::System;
use greenroom::remote::{Node, NodeBuilder, NodeBuilderExt, NodeError, TlsIdentity};
use greenroom_protocols::Membership;
use greenroom_protocols::journal::Storage;
use greenroom_protocols::membership::{GossipConfig, Metadata};
use greenroom_protocols::replicated_log::RaftConfig;
use greenroom_protocols::sharding::ShardingConfig;
use greenroom_protocols::two_phase::{self, TwoPhaseConfig};
use greenroom_resilience::unstable::parsing;

use crate::backend::storage::{self, OpenStores};
use crate::backend::{Backend, Preparation, Providers, abandoned_data};
use crate::cluster::Cluster;
use crate::config::{Config, Password, TlsConfig, handshake_name};
use crate::error::ClusterError;
use crate::node::{LocalNode, Topology};

/// A builder for a node of a [`Cluster`], created by [`Cluster::builder`].
///
/// Settings apply in the order of the calls, so a later source overrides an earlier one. The
/// `GREENROOM__` variables of the process rank below all of them, unless you pass them to
/// [`env`](Self::env). Errors are reported by [`start`](Self::start). The guide
/// `docs/cluster/settings.md` lists the keys.
///
/// ```no_run
/// # async fn demo(system: greenroom::System) -> Result<(), greenroom::cluster::ClusterError> {
/// let cluster = greenroom::cluster::Cluster::builder()
///     .cluster_name("shop")
///     .file("/etc/shop/cluster.toml")
///     .env(std::env::vars_os())
///     .start(&system)
///     .await?;
/// # let _ = cluster; Ok(()) }
/// ```
#[must_use = "the node does not start until `start` is called"]
pub struct ClusterBuilder {
    pub(crate) config: Config,
    /// The first error from a file or an environment variable.
    pub(crate) error: Option<ClusterError>,
    pub(crate) storage: Option<OpenStores>,
    reads_process_env: bool,
    gossip: GossipConfig,
    metadata: Metadata,
    configure_node: Box<dyn FnOnce(NodeBuilder) -> NodeBuilder + Send>,
}

impl Cluster {
    /// Returns a builder. Without any settings, it starts a cluster of one node that opens no port
    /// and stores its data in `./greenroom-data`.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder {
            config: Config::default(),
            error: None,
            storage: None,
            reads_process_env: true,
            gossip: GossipConfig::default(),
            metadata: Metadata::default(),
            configure_node: Box::new(|node| node),
        }
    }
}

impl ClusterBuilder {
    /// Reads the TOML file at `path`, which must exist, and applies its settings.
    pub fn file(self, path: impl AsRef<Path>) -> Self {
        let location = path.as_ref().display().to_string();
        self.apply(|config| match fs::read_to_string(path) {
            Ok(text) => config.apply_toml(parsing::without_bom(&text), &location),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(ClusterError::Read {
                location,
                reason: format!("{error}; {}", parsing::SAVE_AS_UTF8),
            }),
            Err(error) => Err(ClusterError::Read {
                location,
                reason: error.to_string(),
            }),
        })
    }

    /// Applies the settings in the TOML document `text`.
    pub fn toml(self, text: &str) -> Self {
        self.apply(|config| config.apply_toml(text, "the TOML text"))
    }

    /// Applies those of `variables` whose names start with `GREENROOM__`. For example,
    /// `GREENROOM__NODE__DATA_DIR` sets `node.data_dir`. Pass [`std::env::vars_os`] to let the
    /// environment of the process override the earlier calls.
    pub fn env<K, V>(self, variables: impl IntoIterator<Item = (K, V)>) -> Self
    where
        K: AsRef<OsStr>,
        V: AsRef<OsStr>,
    {
        self.apply(|config| {
            for (name, value) in variables {
                config.apply_env(name.as_ref(), value.as_ref())?;
            }
            Ok(())
        })
    }

    /// Ignores the variables of the process, unless they are passed to [`env`](Self::env).
    /// Default: they set the keys that the program does not, except in a system of the test kit.
    pub const fn without_env(mut self) -> Self {
        self.reads_process_env = false;
        self
    }

    /// Applies the variables of the process, after all other sources.
    pub(crate) fn with_process_env(self) -> Self {
        if !self.reads_process_env {
            return self;
        }
        self.apply(Config::fill_from_process_env)
    }

    fn apply(mut self, source: impl FnOnce(&mut Config) -> Result<(), ClusterError>) -> Self {
        if self.error.is_none() {
            self.error = source(&mut self.config).err();
        }
        self
    }

    /// Records that `method` has set `key`, so that an error about the key can say so.
    fn set_by(mut self, key: &'static str, method: &str) -> Self {
        let origin = format!("`ClusterBuilder::{method}`");
        self.config.origins.record(key, origin);
        self
    }

    /// Sets `cluster.name`. Nodes of different clusters refuse to connect. Default: `greenroom`.
    ///
    /// Without this key, the data belongs to the [name](System::name) of the first system that
    /// opens it, and a system with another name is refused. Set it, even to `greenroom`, if the
    /// systems of one cluster have different names.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.config.cluster_name = name.into();
        self.set_by("cluster.name", "cluster_name")
    }

    /// Sets `cluster.id`, the ID of the latest recovery. Nodes with different IDs refuse to
    /// connect. Default: 0, for a cluster that was never recovered. On PostgreSQL alone, nodes read
    /// the ID from the database, and this is the lowest one that they accept.
    ///
    /// See `docs/cluster/backup.md`.
    pub fn cluster_id(mut self, id: u8) -> Self {
        self.config.cluster_id = id;
        self.set_by("cluster.id", "cluster_id")
    }

    /// Sets `cluster.secret`, with which nodes authenticate each other and encrypt their
    /// connections. Whoever has it can act as any node. See [`NodeBuilder::secret`]. Default: the
    /// secret in `~/.greenroom-secret`, for nodes on loopback.
    pub fn secret(mut self, secret: impl Into<String>) -> Self {
        self.config.secret = Some(Password(secret.into()));
        self.set_by("cluster.secret", "secret")
    }

    /// Sets `cluster.voters`: the name and `HOST:PORT` of each node that votes in the replicated
    /// logs. Use the same odd number of voters on all nodes. Default: this node alone, or no
    /// voters if there is a database or etcd.
    pub fn voters<N, A>(mut self, voters: impl IntoIterator<Item = (N, A)>) -> Self
    where
        N: Into<String>,
        A: Into<String>,
    {
        self.config.voters = voters
            .into_iter()
            .map(|(name, address)| (name.into(), address.into()))
            .collect();
        self.set_by("cluster.voters", "voters")
    }

    /// Sets `node.name`, a lowercase host name that is unique in the cluster and stays the same
    /// across restarts. Required with several voters and with etcd. Default: `local`, or on
    /// PostgreSQL alone, a new random name at each start.
    pub fn node_name(mut self, name: impl Into<String>) -> Self {
        self.config.node_name = Some(name.into());
        self.set_by("node.name", "node_name")
    }

    /// Sets `node.listen`, the `HOST:PORT` to bind. Default: the [advertised](Self::advertise)
    /// address, or else a free port on `127.0.0.1`. On PostgreSQL alone, that port is on the
    /// address from which this host reaches the database.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.config.listen = Some(address.into());
        self.set_by("node.listen", "listen")
    }

    /// Sets `node.advertise`, the `HOST:PORT` at which other nodes reach this one. Default: this
    /// node's entry in the [voters](Self::voters), or else the listening address.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.config.advertise = Some(address.into());
        self.set_by("node.advertise", "advertise")
    }

    /// Sets `node.data_dir`, which is created if it is missing. Default: `greenroom-data`.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.config.data_dir = directory.into();
        self.set_by("node.data_dir", "data_dir")
    }

    /// Sets `node.insecure`, which turns TLS off for a node without a secret or a certificate, and
    /// allows a database that is not authenticated. Anyone with network access can then read all
    /// messages and impersonate any node. Default: `false`.
    pub fn insecure(mut self, insecure: bool) -> Self {
        self.config.insecure = insecure;
        self.set_by("node.insecure", "insecure")
    }

    /// Enables mutual TLS with `identity`, instead of the files in the `tls` section.
    pub fn tls(mut self, identity: TlsIdentity) -> Self {
        self.config.tls = TlsConfig {
            identity: Some(identity),
            ..TlsConfig::default()
        };
        self.set_by("tls", "tls")
    }

    /// Sets `etcd.endpoints`, the client URLs of the etcd cluster that replaces embedded Raft, such
    /// as `https://etcd-1:2379`. Default: none.
    ///
    /// See `docs/cluster/etcd.md`.
    #[cfg(feature = "etcd")]
    pub fn etcd(self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let endpoints: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        let endpoints = endpoints.join(",");
        self.apply(|config| config.set("etcd.endpoints", &endpoints, "`ClusterBuilder::etcd`"))
    }

    /// Sets `postgres.url`, the PostgreSQL database that stores entities, sagas and journals.
    /// Without voters or etcd, it is also all that the nodes need to form a cluster. Default: none.
    ///
    /// See `docs/cluster/postgres.md`.
    #[cfg(feature = "postgres")]
    pub fn postgres(self, url: impl Into<String>) -> Self {
        let url: String = url.into();
        self.apply(|config| config.set("postgres.url", &url, "`ClusterBuilder::postgres`"))
    }

    /// Calls `password` with the name of the host before each new connection to any of the
    /// databases. See [`Postgres::password_with`](greenroom_protocols::postgres::Postgres).
    /// Default: the `password` or the `password_file` in the URL.
    #[cfg(feature = "postgres")]
    pub fn postgres_password_with<F>(
        mut self,
        password: impl FnOnce(String) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<String, greenroom::Failure>> + Send + 'static,
    {
        let adjust = move |postgres: greenroom_protocols::postgres::Postgres| {
            postgres.password_with(password.clone())
        };
        self.config.postgres.adjustment = Some(crate::config::Adjustment(Box::new(adjust)));
        self
    }

    /// Sets the timeouts and limits of all replicated logs.
    pub fn raft(mut self, config: RaftConfig) -> Self {
        self.config.raft = config;
        self.set_by("raft", "raft")
    }

    /// Sets the shard count, lease duration and hashing. Use the same shard count on all nodes. On
    /// PostgreSQL alone, the default lease duration stands for 2.5 times `postgres.lease_ttl`.
    pub fn sharding(mut self, config: ShardingConfig) -> Self {
        self.config.sharding = config;
        self.set_by("sharding", "sharding")
    }

    /// Sets `sharding.weight`, this node's share of the shards relative to the other nodes. With 0,
    /// it hosts no sharded actors or entities, but can send to them. Default: 1.
    pub fn weight(mut self, weight: u32) -> Self {
        self.config.weight = weight;
        self.set_by("sharding.weight", "weight")
    }

    /// Sets the timeouts and limits of this node's two-phase commit coordinator and participants.
    pub fn two_phase(mut self, config: TwoPhaseConfig) -> Self {
        self.config.two_phase = config;
        self
    }

    /// Sets the timeouts and limits of the gossip membership. Use the same values on all nodes.
    pub fn gossip(mut self, config: GossipConfig) -> Self {
        self.gossip = config;
        self
    }

    /// Sets the metadata that all nodes see in this node's [member](Cluster::membership) entry,
    /// such as its zone. Default: none.
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        self.metadata = metadata;
        self
    }

    /// Adjusts the remoting node just before it starts, for options that have no key, such as
    /// [`map_address`](NodeBuilder::map_address) or an in-memory network.
    pub fn configure_node(
        mut self,
        configure: impl FnOnce(NodeBuilder) -> NodeBuilder + Send + 'static,
    ) -> Self {
        let previous = self.configure_node;
        self.configure_node = Box::new(|node| configure(previous(node)));
        self
    }

    /// Starts the node in `system`. It leaves the cluster when the system shuts down.
    ///
    /// This does not wait for other nodes, so the health routes can be served at once. The node
    /// joins in the background, and the methods that start components wait for it.
    ///
    /// If the data is that of an earlier release of Greenroom, this does wait until the nodes of
    /// that release have stopped, and then migrates it. See `docs/releases.md#upgrading-greenroom`.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Config`] or [`ClusterError::Read`] if a setting is invalid, the
    /// address cannot be bound, or the data directory is unusable, belongs to another node, or
    /// stays in use for 10 s, or the database or etcd cannot be reached or knows a running node of
    /// the same name, or the data belongs to [another system](Self::cluster_name). Returns
    /// [`ClusterError::Corrupt`] if a file in the data directory is damaged. Shut `system` down
    /// afterwards, to release the port and the files.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, parts of the node may keep running until `system` shuts down.
    pub async fn start(mut self, system: &System) -> Result<Cluster, ClusterError> {
        if !system.is_simulated() {
            self = self.with_process_env();
        }

        if let Some(error) = self.error {
            return Err(error);
        }

        self.config.apply_backend_defaults();
        self.config.system_name = Some(system.name().to_owned());
        let origins = self.config.origins.clone();
        self.start_node(system)
            .await
            .map_err(|error| origins.explain(error))
    }

    /// Raises the ID of a cluster on PostgreSQL alone to `id`, after its database was restored or
    /// has lost commits. `greenroom raise-cluster-id` calls it.
    ///
    /// `id` must be higher than that of every earlier recovery, including those after the backup.
    /// Stop all nodes first. If one has not left the cluster, this waits for its
    /// `postgres.lease_ttl`, to see whether it still runs. Nodes that start afterwards issue higher
    /// fencing tokens than any lost one, and pause tasks, timers and sagas until they are resumed.
    /// See `docs/cluster/backup.md#with-postgresql`.
    ///
    /// ```no_run
    /// # async fn demo() -> Result<(), greenroom::cluster::ClusterError> {
    /// greenroom::cluster::Cluster::builder().raise_cluster_id(1).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Config`] if the settings are not those of such a cluster, the
    /// database is unavailable for 30 s, a node is running, or the ID is not below `id`.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the ID may have been raised.
    #[cfg(feature = "postgres")]
    pub async fn raise_cluster_id(self, id: u8) -> Result<(), ClusterError> {
        self.raise_cluster_id_boxed(id).await.map(drop)
    }

    /// Also returns which database it has changed, for the command to print.
    #[cfg(feature = "postgres")]
    #[doc(hidden)]
    pub fn raise_cluster_id_boxed(
        self,
        id: u8,
    ) -> BoxFuture<'static, Result<String, ClusterError>> {
        Box::pin(async move {
            let settings = self.with_process_env();
            match settings.error {
                Some(error) => Err(error),
                None => crate::backend::raise_cluster_id(&settings.config, id).await,
            }
        })
    }

    fn start_node(self, system: &System) -> BoxFuture<'_, Result<Cluster, ClusterError>> {
        Box::pin(async move {
            let mut config = self.config;
            config.validate()?;
            self.gossip
                .validate()
                .map_err(|error| ClusterError::in_section("gossip", &error))?;

            if self.storage.is_none() {
                abandoned_data::check_directory(&config)?;
            }
            #[cfg(feature = "postgres")]
            abandoned_data::check_database(&config).await?;

            let preparation = Preparation::new(&mut config).await?;
            let topology = Topology::new(&config)?;
            let identity = config.tls.load()?;
            let node = node_builder(&config, &topology, identity.as_ref());
            let node = (self.configure_node)(preparation.secure(node));

            // The node starts before the data is claimed, so that a name for which the certificate
            // is invalid is not recorded.
            let node = node.start(system).await.map_err(node_error)?;

            #[cfg(feature = "axum")]
            let token = crate::admin::load_token(&config.admin)?;
            #[cfg(feature = "axum")]
            let admin = crate::admin::Server::bind(&config, identity, token.clone()).await?;

            let local = LocalNode::new(system, node, topology, config.health);

            // Opened before the node gossips, so that one whose data is refused never becomes a
            // member.
            let providers = Providers::open(&local, &config, self.storage, preparation).await?;
            let membership = start_membership(&local, self.gossip, self.metadata).await?;
            two_phase::enable_discovery(&local.node)
                .await
                .map_err(|error| ClusterError::start("two-phase commit", error))?;

            let registry = &local.registry;
            registry.inspect(|inspector| inspector.node(&local.node).membership(&membership));
            let backend = Backend::start(providers, &config, &membership).await?;

            let cluster = Cluster::new(config, local, backend, membership);
            crate::observe::start_health_checks(&cluster);
            cluster.start_release_check();
            #[cfg(feature = "axum")]
            crate::admin::start(&cluster, admin, token).await?;

            Ok(cluster)
        })
    }
}

/// Runs a cluster on storage of your own.
pub trait ClusterBuilderExt {
    /// Stores the replicas of the logs in `replicated` and the node's own journals in `local`,
    /// instead of in the data directory. Tests in virtual time use
    /// [`MemoryStorage`](greenroom_protocols::journal::MemoryStorage).
    ///
    /// The working copies of events and sagas are then in [`std::env::temp_dir`].
    #[must_use]
    fn storage(self, replicated: impl Storage, local: impl Storage) -> Self;
}

#[doc(hidden)]
impl ClusterBuilderExt for ClusterBuilder {
    fn storage(mut self, replicated: impl Storage, local: impl Storage) -> Self {
        self.storage = Some(storage::custom(replicated, local));
        self
    }
}

async fn start_membership(
    local: &LocalNode,
    gossip: GossipConfig,
    metadata: Metadata,
) -> Result<Membership, ClusterError> {
    let topology = &local.topology;
    let mut membership = Membership::builder(&local.node)
        .seeds(topology.voters.values())
        .config(gossip)
        .metadata(metadata);

    if let Some(address) = &topology.advertise {
        membership = membership.advertise_address(address);
    }

    membership
        .start(&local.system)
        .await
        .map_err(|error| ClusterError::start("membership", error))
}

fn node_builder(config: &Config, topology: &Topology, tls: Option<&TlsIdentity>) -> NodeBuilder {
    let mut node = Node::builder(topology.name.as_str(), &topology.listen)
        .cluster_name(handshake_name(&config.cluster_name, config.cluster_id))
        // The logs would carry the newest stored format to a node that cannot read it.
        .newest_version_only()
        // Gossip decides for all nodes which members are down.
        .down_after(Duration::MAX);

    if let Some(name) = config.required_system() {
        node = node.system_name(name);
    }

    if let Some(identity) = tls {
        node = node.tls(identity.clone());
    }

    if let Some(Password(secret)) = &config.secret {
        node = node.secret(secret);
    }

    if config.insecure {
        node = node.insecure();
    }

    if topology.is_lone {
        node = node.without_listener();
    }

    node
}

fn node_error(error: NodeError) -> ClusterError {
    match error {
        NodeError::Insecure(address) => ClusterError::config(
            "node.listen",
            format!(
                "{address} is not a loopback address, so it needs TLS; give all nodes the same \
                 `cluster.secret`, such as one from `openssl rand -hex 32`, or set \
                 `tls.certificate`, `tls.key` and `tls.ca`, or `node.insecure` on a network that \
                 is secured otherwise"
            ),
        ),
        NodeError::Config(error) if error.key() == "secret" => {
            ClusterError::config("cluster.secret", error.reason())
        }
        NodeError::Bind { .. } => ClusterError::config(
            "node.listen",
            format!("{error}; choose an address of this host and a free port"),
        ),
        NodeError::Certificate { .. } => ClusterError::config("tls.certificate", error.to_string()),
        error => ClusterError::start("the node", error),
    }
}

impl fmt::Debug for ClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterBuilder")
            .field("config", &self.config)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}
