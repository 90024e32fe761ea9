//! [`Config`]: the settings of a node.

use std::path::PathBuf;
use std::time::Duration;

use greenroom::remote::{IdentityError, TlsIdentity, pem};
use greenroom_protocols::replicated_log::RaftConfig;
use greenroom_protocols::sharding::ShardingConfig;
use greenroom_protocols::two_phase::TwoPhaseConfig;

use super::admin::AdminConfig;
use super::discovery::DiscoveryConfig;
use super::disk::DiskConfig;
use super::etcd::{EtcdConfig, Password};
use super::expected_voters::ExpectedVoters;
use super::health::HealthConfig;
use super::kubernetes::KubernetesConfig;
use super::memory::{MemoryConfig, MemoryLimits};
use super::origins::Origins;
use super::postgres::PostgresConfig;
use crate::error::ClusterError;

pub(crate) const DEFAULT_CLUSTER_NAME: &str = "greenroom";
pub(crate) const DEFAULT_DATA_DIR: &str = "greenroom-data";

/// The most shards: four for each node of the largest cluster.
const MAX_SHARDS: u32 = 4_096;

/// The shortest lease. Renewals would otherwise keep the nodes busy.
const MIN_LEASE: Duration = Duration::from_millis(100);

/// The longest lease, which keeps deadlines from overflowing.
const MAX_LEASE: Duration = Duration::from_hours(24);

/// Returns the name that nodes compare in their handshake. Refusing that keeps a node from before a
/// recovery out of every protocol at once.
pub(crate) fn handshake_name(cluster_name: &str, cluster_id: u8) -> String {
    match cluster_id {
        0 => cluster_name.to_owned(),
        id => format!("{cluster_name} with cluster.id {id}"),
    }
}

/// What keeps the logs and the members of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackendKind {
    /// The voters, or a single node.
    Raft,
    Etcd,
    /// PostgreSQL alone.
    Postgres,
    /// Nothing. The node has only a Kubernetes Lease.
    ElectionOnly,
}

impl BackendKind {
    /// Returns the key that selects this backend.
    #[cfg(all(feature = "paxos", any(feature = "etcd", feature = "postgres")))]
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Raft => "cluster.voters",
            Self::Etcd => "etcd.endpoints",
            Self::Postgres => "postgres.url",
            Self::ElectionOnly => "kubernetes.lease",
        }
    }
}

/// All settings of a node, not yet validated.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) admin: AdminConfig,
    pub(crate) cluster_name: String,
    /// The name of a starting node's system. The `greenroom` command has none.
    pub(crate) system_name: Option<String>,
    pub(crate) cluster_id: u8,
    pub(crate) secret: Option<Password>,
    pub(crate) voters: Vec<(String, String)>,
    pub(crate) expected_voters: Option<ExpectedVoters>,
    pub(crate) must_exist: bool,
    pub(crate) mark: Option<String>,
    pub(crate) discovery: DiscoveryConfig,
    pub(crate) node_name: Option<String>,
    /// Whether the start has filled in `node_name`.
    pub(crate) has_generated_name: bool,
    pub(crate) listen: Option<String>,
    pub(crate) advertise: Option<String>,
    pub(crate) data_dir: PathBuf,
    pub(crate) disk: DiskConfig,
    /// Whether an export or an import may go on without the journals that it cannot move.
    pub(crate) leaves_journals: bool,
    pub(crate) memory: MemoryConfig,
    pub(crate) insecure: bool,
    pub(crate) tls: TlsConfig,
    pub(crate) etcd: EtcdConfig,
    pub(crate) kubernetes: KubernetesConfig,
    pub(crate) postgres: PostgresConfig,
    pub(crate) health: HealthConfig,
    pub(crate) raft: RaftConfig,
    pub(crate) sharding: ShardingConfig,
    pub(crate) weight: u32,
    pub(crate) two_phase: TwoPhaseConfig,
    pub(crate) origins: Origins,
    pub(crate) has_read_process_env: bool,
    /// Checks what the node does, if it runs in a simulation.
    #[cfg(feature = "testkit")]
    pub(crate) monitor: Option<crate::monitor::NodeMonitor>,
}

/// The source of the node's TLS identity. The files take precedence.
#[derive(Debug, Default)]
pub(crate) struct TlsConfig {
    pub(crate) identity: Option<TlsIdentity>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<super::CredentialPath>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) spiffe_id: Option<String>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            admin: AdminConfig::default(),
            cluster_name: DEFAULT_CLUSTER_NAME.to_owned(),
            system_name: None,
            cluster_id: 0,
            secret: None,
            voters: Vec::new(),
            expected_voters: None,
            must_exist: false,
            mark: None,
            discovery: DiscoveryConfig::default(),
            node_name: None,
            has_generated_name: false,
            listen: None,
            advertise: None,
            data_dir: DEFAULT_DATA_DIR.into(),
            disk: DiskConfig::default(),
            leaves_journals: false,
            memory: MemoryConfig::default(),
            insecure: false,
            tls: TlsConfig::default(),
            etcd: EtcdConfig::default(),
            kubernetes: KubernetesConfig::default(),
            postgres: PostgresConfig::default(),
            health: HealthConfig::default(),
            raft: RaftConfig::default(),
            sharding: ShardingConfig::default(),
            weight: 1,
            two_phase: TwoPhaseConfig::default(),
            origins: Origins::default(),
            has_read_process_env: false,
            #[cfg(feature = "testkit")]
            monitor: None,
        }
    }
}

impl Config {
    /// Returns `memory.budget` in bytes.
    pub(crate) fn memory_budget(&self) -> usize {
        self.memory.budget(self.memory_limits())
    }

    fn memory_limits(&self) -> MemoryLimits {
        #[cfg(feature = "testkit")]
        if self.monitor.is_some() {
            return MemoryLimits::default();
        }
        MemoryLimits::of_this_process()
    }

    /// Returns whether `postgres.url` or `postgres.databases` is set.
    pub(crate) fn uses_postgres(&self) -> bool {
        self.postgres.is_enabled()
    }

    pub(crate) fn backend(&self) -> BackendKind {
        if self.etcd.is_enabled() {
            BackendKind::Etcd
        } else if !self.voters.is_empty() || self.expected_voters.is_some() {
            BackendKind::Raft
        } else if self.uses_postgres() {
            BackendKind::Postgres
        } else if self.kubernetes.lease.is_some() {
            BackendKind::ElectionOnly
        } else {
            BackendKind::Raft
        }
    }

    /// Applies the defaults that depend on the backend, once all sources have been applied.
    pub(crate) fn apply_backend_defaults(&mut self) {
        let default = ShardingConfig::default().values().lease_duration;
        let is_set = self.origins.has("sharding.lease_duration")
            || self.sharding.values().lease_duration != default;

        // A shard lease must outlast the election of a new coordinator, which takes over a TTL.
        if self.backend() == BackendKind::Postgres && !is_set {
            let lease = self.postgres.lease_ttl * 5 / 2;
            self.sharding = self.sharding.clone().lease_duration(lease);
        }
    }

    /// Returns whether these are the settings of a node, and not of the `greenroom` command.
    #[cfg(feature = "postgres")]
    pub(crate) const fn is_node(&self) -> bool {
        self.system_name.is_some()
    }

    /// Returns the system that becomes the owner of data that has none yet. Only the default
    /// cluster name needs an owner, whether or not a source has set it.
    pub(crate) fn claiming_system(&self) -> Option<&str> {
        let has_default_name = self.cluster_name == DEFAULT_CLUSTER_NAME;
        self.system_name.as_deref().filter(|_| has_default_name)
    }

    /// Returns the system that the data and the peers must belong to, unless a source has named the
    /// cluster.
    pub(crate) fn required_system(&self) -> Option<&str> {
        let is_named = self.origins.has("cluster.name");
        self.system_name.as_deref().filter(|_| !is_named)
    }

    /// Checks the settings that concern neither addresses nor files.
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let refuse = |key, reason: String| Err(ClusterError::config(key, reason));
        if !(1..=63).contains(&self.cluster_name.len()) {
            return refuse("cluster.name", "use a name of 1 to 63 bytes".to_owned());
        }

        self.etcd.validate(self)?;
        self.validate_postgres_alone()?;

        let backend = self.backend();
        if self.must_exist && matches!(backend, BackendKind::Etcd | BackendKind::ElectionOnly) {
            let reason = "applies only to the embedded Raft and to PostgreSQL; remove this key";
            return refuse("cluster.must_exist", reason.to_owned());
        }

        if self.mark.is_some() && !self.uses_postgres() {
            let reason = "is stored in PostgreSQL; set `postgres.url`, or remove this key";
            return refuse("cluster.mark", reason.to_owned());
        }

        self.discovery.validate()?;
        let lists_pods = self.discovery.pod_selector.is_some();
        self.kubernetes.validate(lists_pods)?;

        if backend == BackendKind::ElectionOnly && self.node_name.is_none() {
            let reason =
                "not set; give each candidate for the Lease its own name, such as its Pod's";
            return refuse("node.name", reason.to_owned());
        }

        if let Err(error) = self.raft.validate() {
            return Err(ClusterError::in_section("raft", &error));
        }

        let sharding = self.sharding.values();
        for (key, duration) in [
            ("sharding.lease_duration", sharding.lease_duration),
            ("sharding.handoff_timeout", sharding.handoff_timeout),
            (
                "sharding.impaired_handoff_timeout",
                sharding.impaired_handoff_timeout,
            ),
            ("sharding.max_clock_offset", sharding.max_clock_offset),
        ] {
            if !(MIN_LEASE..=MAX_LEASE).contains(&duration) {
                return refuse(key, "use a duration from 100 ms to 24 hours".to_owned());
            }
        }

        if sharding.buffer_size == 0 {
            return refuse("sharding.buffer_size", "use a number above 0".to_owned());
        }

        self.memory.validate(self.memory_limits())?;
        self.health.validate()?;
        self.validate_shards()
    }

    /// Refuses keys that contradict whether the cluster runs on PostgreSQL alone.
    fn validate_postgres_alone(&self) -> Result<(), ClusterError> {
        let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
        if self.backend() != BackendKind::Postgres {
            if self.postgres.lease_ttl != PostgresConfig::default().lease_ttl {
                let reason = "applies only to a cluster on PostgreSQL alone; remove this key";
                return refuse("postgres.lease_ttl", reason);
            }
            return Ok(());
        }

        if let Some(key) = self.discovery.sources().next() {
            let reason = "nodes find each other through PostgreSQL; remove this key, or set \
                          `cluster.expected_voters` to use Raft";
            return refuse(key, reason);
        }

        if self.secret.is_some() {
            let reason = "nodes on PostgreSQL alone publish their own keys in the database, and \
                          accept no secret; remove this key";
            return refuse("cluster.secret", reason);
        }

        if self.tls.is_enabled() && self.node_name.is_none() {
            let reason = "not set; give the name in the certificate, or remove the `tls` keys, \
                          since nodes on PostgreSQL use TLS without certificates";
            return refuse("node.name", reason);
        }

        Ok(())
    }

    /// Checks the number of shards, and their division among the databases.
    pub(crate) fn validate_shards(&self) -> Result<(), ClusterError> {
        let shard_count = self.sharding.values().shard_count;
        if !(1..=MAX_SHARDS).contains(&shard_count) {
            let reason = format!("use a number from 1 to {MAX_SHARDS}");
            return Err(ClusterError::config("sharding.shard_count", reason));
        }

        self.postgres.validate(shard_count)
    }
}

impl TlsConfig {
    /// Returns whether the node has a certificate.
    pub(crate) const fn is_enabled(&self) -> bool {
        self.identity.is_some() || self.certificate.is_some()
    }

    /// Returns the identity, or `None` if TLS is not configured.
    pub(crate) fn load(&self) -> Result<Option<TlsIdentity>, ClusterError> {
        let refuse = |reason: String| ClusterError::config("tls.spiffe_id", reason);
        match (self.load_certificate()?, &self.spiffe_id) {
            (identity, None) => Ok(identity),
            (Some(identity), Some(template)) => identity
                .spiffe_id(template)
                .map(Some)
                .map_err(|error| refuse(error.reason().to_owned())),
            (None, Some(_)) => Err(refuse(
                "needs TLS; set `tls.certificate`, `tls.key` and `tls.ca`".to_owned(),
            )),
        }
    }

    fn load_certificate(&self) -> Result<Option<TlsIdentity>, ClusterError> {
        if self.certificate.is_none() && self.key.is_none() && self.ca.is_none() {
            return Ok(self.identity.clone());
        }

        let files = [
            ("tls.certificate", self.certificate.as_ref()),
            ("tls.key", self.key.as_deref()),
            ("tls.ca", self.ca.as_ref()),
        ];
        let missing = "not set; TLS needs `tls.certificate`, `tls.key` and `tls.ca`";
        let [certificate, key, ca] =
            files.map(|(key, path)| path.ok_or_else(|| ClusterError::config(key, missing)));

        let identity = TlsIdentity::from_files(certificate?, key?, ca?).map_err(|error| {
            let unreadable = match &error {
                IdentityError::Read { path, .. } => files
                    .iter()
                    .find(|(_, file)| file.map(|file| pem::printable_path(file)) == Some(path)),
                _ => None,
            };

            let key = unreadable.map_or("tls", |(key, _)| key);
            let remedy = "give the node's certificate, its private key and the CA as PEM files";
            ClusterError::config(key, format!("{error}; {remedy}"))
        })?;

        Ok(Some(identity))
    }
}
