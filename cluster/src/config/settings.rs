//! The settings of a node, and the keys by which files and environment variables set them.

use std::path::PathBuf;
use std::time::Duration;

use greenroom::remote::{IdentityError, TlsIdentity};
#[cfg(feature = "postgres")]
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::replicated_log::RaftConfig;
use greenroom_protocols::sharding::ShardingConfig;
use greenroom_protocols::two_phase::TwoPhaseConfig;

use super::admin::AdminConfig;
use super::clock::Clock;
use super::discovery::DiscoveryConfig;
use super::etcd::EtcdConfig;
use super::expected_voters::ExpectedVoters;
use super::kubernetes::KubernetesConfig;
use crate::error::ClusterError;

/// The most shards: four for each node of the largest cluster.
const MAX_SHARDS: u32 = 4_096;

/// The shortest lease. Renewals would otherwise keep the nodes busy.
const MIN_LEASE: Duration = Duration::from_millis(100);

/// The longest lease, which keeps deadlines from overflowing.
const MAX_LEASE: Duration = Duration::from_hours(24);

/// All settings of a node, not yet validated.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) admin: AdminConfig,
    pub(crate) cluster_name: String,
    pub(crate) cluster_id: u8,
    pub(crate) voters: Vec<(String, String)>,
    pub(crate) expected_voters: Option<ExpectedVoters>,
    pub(crate) discovery: DiscoveryConfig,
    pub(crate) node_name: Option<String>,
    pub(crate) listen: Option<String>,
    pub(crate) advertise: Option<String>,
    pub(crate) data_dir: PathBuf,
    pub(crate) insecure: bool,
    pub(crate) tls: TlsConfig,
    pub(crate) etcd: EtcdConfig,
    pub(crate) kubernetes: KubernetesConfig,
    #[cfg(feature = "postgres")]
    pub(crate) postgres: Option<Postgres>,
    pub(crate) raft: RaftConfig,
    pub(crate) sharding: ShardingConfig,
    pub(crate) weight: u32,
    pub(crate) clock: Clock,
    pub(crate) two_phase: TwoPhaseConfig,
}

/// The source of the node's TLS identity. The files take precedence.
#[derive(Debug, Default)]
pub(crate) struct TlsConfig {
    pub(crate) identity: Option<TlsIdentity>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) spiffe_id: Option<String>,
}

/// A value from a configuration source.
#[derive(Debug)]
pub(crate) enum Value {
    /// The text of an environment variable, which is parsed as the type that its key requires.
    Untyped(String),
    String(String),
    Integer(i128),
    Bool(bool),
    Array(Vec<Self>),
    Table(Vec<(String, Self)>),
    /// A value of a type that no key accepts, with the name of the type.
    Other(&'static str),
}

type Setter = fn(&mut Config, &Value) -> Result<(), String>;

/// Every configuration key. The guide documents them.
pub(crate) const KEYS: &[(&str, Setter)] = &[
    ("cluster.name", |config, value| {
        value.string().map(|name| config.cluster_name = name)
    }),
    ("cluster.id", |config, value| {
        let id = value.integer().ok().and_then(|id| id.try_into().ok());
        let id = id.ok_or_else(|| value.mismatch("a number from 0 to 255"));
        id.map(|id| config.cluster_id = id)
    }),
    ("cluster.voters", |config, value| {
        value.voters().map(|voters| config.voters = voters)
    }),
    ("cluster.expected_voters", |config, value| {
        ExpectedVoters::parse(value).map(|voters| config.expected_voters = Some(voters))
    }),
    ("discovery.addresses", |config, value| {
        value
            .strings()
            .map(|list| config.discovery.addresses = list)
    }),
    ("discovery.dns", |config, value| {
        value.string().map(|name| config.discovery.dns = Some(name))
    }),
    ("discovery.dns_srv", |config, value| {
        value
            .string()
            .map(|name| config.discovery.dns_srv = Some(name))
    }),
    ("discovery.name_servers", |config, value| {
        config.discovery.set_name_servers(&value.strings()?)
    }),
    ("discovery.pod_selector", |config, value| {
        value
            .string()
            .map(|text| config.discovery.pod_selector = Some(text))
    }),
    ("discovery.port", |config, value| {
        value
            .integer()
            .map(|port| config.discovery.port = Some(port))
    }),
    ("discovery.interval", |config, value| {
        value
            .duration()
            .map(|time| config.discovery.interval = time)
    }),
    ("node.name", |config, value| {
        value.string().map(|name| config.node_name = Some(name))
    }),
    ("node.listen", |config, value| {
        value.string().map(|text| config.listen = Some(text))
    }),
    ("node.advertise", |config, value| {
        value.string().map(|text| config.advertise = Some(text))
    }),
    ("node.data_dir", |config, value| {
        value.path().map(|path| config.data_dir = path)
    }),
    ("node.insecure", |config, value| {
        value.bool().map(|flag| config.insecure = flag)
    }),
    ("tls.certificate", |config, value| {
        value.path().map(|path| config.tls.certificate = Some(path))
    }),
    ("tls.key", |config, value| {
        value.path().map(|path| config.tls.key = Some(path))
    }),
    ("tls.ca", |config, value| {
        value.path().map(|path| config.tls.ca = Some(path))
    }),
    ("tls.spiffe_id", |config, value| {
        value.string().map(|id| config.tls.spiffe_id = Some(id))
    }),
    ("etcd.endpoints", |config, value| {
        config.etcd.set_endpoints(value)
    }),
    ("etcd.lease_ttl", |config, value| {
        config.etcd.set_lease_ttl(value)
    }),
    ("etcd.password", |config, value| {
        config.etcd.set_password(value)
    }),
    ("etcd.user", |config, value| {
        value.string().map(|name| config.etcd.user = Some(name))
    }),
    ("etcd.prefix", |config, value| {
        value.string().map(|text| config.etcd.prefix = text)
    }),
    ("etcd.ca", |config, value| {
        value.path().map(|path| config.etcd.ca = Some(path))
    }),
    ("etcd.certificate", |config, value| {
        value
            .path()
            .map(|path| config.etcd.certificate = Some(path))
    }),
    ("etcd.key", |config, value| {
        value.path().map(|path| config.etcd.key = Some(path))
    }),
    ("kubernetes.kubeconfig", |config, value| {
        value
            .path()
            .map(|path| config.kubernetes.kubeconfig = Some(path))
    }),
    ("kubernetes.lease", |config, value| {
        value
            .string()
            .map(|name| config.kubernetes.lease = Some(name))
    }),
    ("kubernetes.lease_duration", |config, value| {
        value
            .duration()
            .map(|time| config.kubernetes.lease_duration = time)
    }),
    ("kubernetes.namespace", |config, value| {
        value
            .string()
            .map(|name| config.kubernetes.namespace = Some(name))
    }),
    #[cfg(feature = "postgres")]
    ("postgres.url", |config, value| {
        let postgres = Postgres::new(&value.string()?).map_err(|error| error.to_string());
        postgres.map(|postgres| config.postgres = Some(postgres))
    }),
    #[cfg(not(feature = "postgres"))]
    ("postgres.url", |_, _| {
        Err("enable the `postgres` feature of greenroom-cluster".to_owned())
    }),
    ("admin.listen", |config, value| {
        config.admin.set_listen(value.string()?)
    }),
    ("admin.token", |config, value| config.admin.set_token(value)),
    ("admin.token_file", |config, value| {
        value
            .path()
            .map(|path| config.admin.token_file = Some(path))
    }),
    ("admin.allow_writes", |config, value| {
        value.bool().map(|flag| config.admin.allow_writes = flag)
    }),
    ("raft.heartbeat_interval", |config, value| {
        value
            .duration()
            .map(|time| config.raft.heartbeat_interval = time)
    }),
    ("raft.election_timeout_min", |config, value| {
        value
            .duration()
            .map(|time| config.raft.election_timeout_min = time)
    }),
    ("raft.election_timeout_max", |config, value| {
        value
            .duration()
            .map(|time| config.raft.election_timeout_max = time)
    }),
    ("sharding.shard_count", |config, value| {
        value
            .integer()
            .map(|count| config.sharding.shard_count = count)
    }),
    ("sharding.lease_duration", |config, value| {
        value
            .duration()
            .map(|time| config.sharding.lease_duration = time)
    }),
    ("sharding.weight", |config, value| {
        value.integer().map(|weight| config.weight = weight)
    }),
];

impl Default for Config {
    fn default() -> Self {
        Self {
            admin: AdminConfig::default(),
            cluster_name: "greenroom".to_owned(),
            cluster_id: 0,
            voters: Vec::new(),
            expected_voters: None,
            discovery: DiscoveryConfig::default(),
            node_name: None,
            listen: None,
            advertise: None,
            data_dir: "greenroom-data".into(),
            insecure: false,
            tls: TlsConfig::default(),
            etcd: EtcdConfig::default(),
            kubernetes: KubernetesConfig::default(),
            #[cfg(feature = "postgres")]
            postgres: None,
            raft: RaftConfig::default(),
            sharding: ShardingConfig::default(),
            weight: 1,
            clock: Clock::default(),
            two_phase: TwoPhaseConfig::default(),
        }
    }
}

impl Config {
    /// Sets `key` to `value`. `origin` tells the operator where the value came from.
    pub(crate) fn set(
        &mut self,
        key: &str,
        value: &Value,
        origin: &str,
    ) -> Result<(), ClusterError> {
        let result = match KEYS.iter().find(|(known, _)| *known == key) {
            Some((_, set)) => set(self, value),
            None => Err(unknown_key(key)),
        };
        result.map_err(|reason| ClusterError::config(key, format!("{reason} (in {origin})")))
    }

    /// Returns whether `postgres.url` is set.
    pub(crate) fn uses_postgres(&self) -> bool {
        #[cfg(feature = "postgres")]
        return self.postgres.is_some();
        #[cfg(not(feature = "postgres"))]
        false
    }

    /// Returns whether the node has a Kubernetes Lease, but nowhere to keep shared state.
    pub(crate) fn is_election_only(&self) -> bool {
        let has_voters = !self.voters.is_empty() || self.expected_voters.is_some();
        self.kubernetes.lease.is_some() && !has_voters && !self.etcd.is_enabled()
    }

    /// Checks the settings that concern neither addresses nor files.
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let refuse = |key, reason: String| Err(ClusterError::config(key, reason));
        if !(1..=63).contains(&self.cluster_name.len()) {
            return refuse("cluster.name", "use a name of 1 to 63 bytes".to_owned());
        }
        self.etcd.validate(self)?;
        self.discovery.validate()?;
        self.kubernetes
            .validate(self.discovery.pod_selector.is_some())?;
        if self.is_election_only() && self.node_name.is_none() {
            let reason =
                "not set; give each candidate for the Lease its own name, such as its Pod's";
            return refuse("node.name", reason.to_owned());
        }
        if let Err(error) = self.raft.validate() {
            return refuse("raft", error.to_string());
        }
        if !(1..=MAX_SHARDS).contains(&self.sharding.shard_count) {
            return refuse(
                "sharding.shard_count",
                format!("use a number from 1 to {MAX_SHARDS}"),
            );
        }
        if !(MIN_LEASE..=MAX_LEASE).contains(&self.sharding.lease_duration) {
            let reason = "use a duration from 100 ms to 24 hours";
            return refuse("sharding.lease_duration", reason.to_owned());
        }
        Ok(())
    }
}

/// Returns the error text for `key`, with the keys of its section, or all keys if it has none.
fn unknown_key(key: &str) -> String {
    let section = |key: &str| key.split('.').next().map(str::to_owned);
    let all = || KEYS.iter().map(|(known, _)| *known);
    let mut known: Vec<_> = all()
        .filter(|known| section(known) == section(key))
        .collect();
    if known.is_empty() {
        known.extend(all());
    }
    format!("unknown key; use one of {}", known.join(", "))
}

impl TlsConfig {
    /// Returns the identity, or `None` if TLS is not configured.
    pub(crate) fn load(&self) -> Result<Option<TlsIdentity>, ClusterError> {
        let refuse = |reason: String| ClusterError::config("tls.spiffe_id", reason);
        match (self.load_certificate()?, &self.spiffe_id) {
            (identity, None) => Ok(identity),
            (Some(identity), Some(template)) => {
                let identity = identity.spiffe_id(template);
                identity
                    .map(Some)
                    .map_err(|error| refuse(error.to_string()))
            }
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
            ("tls.certificate", &self.certificate),
            ("tls.key", &self.key),
            ("tls.ca", &self.ca),
        ];
        let missing = "not set; TLS needs `tls.certificate`, `tls.key` and `tls.ca`";
        let [certificate, key, ca] = files.map(|(key, path)| {
            path.as_ref()
                .ok_or_else(|| ClusterError::config(key, missing))
        });
        let identity = TlsIdentity::from_files(certificate?, key?, ca?).map_err(|error| {
            let unreadable = match &error {
                IdentityError::Read { path, .. } => {
                    files.iter().find(|(_, file)| file.as_ref() == Some(path))
                }
                _ => None,
            };
            let key = unreadable.map_or("tls", |(key, _)| key);
            let remedy = "give the node's certificate, its private key and the CA as PEM files";
            ClusterError::config(key, format!("{error}; {remedy}"))
        })?;
        Ok(Some(identity))
    }
}

impl Value {
    pub(crate) fn mismatch(&self, expected: &str) -> String {
        let found = match self {
            Self::Untyped(text) | Self::String(text) => format!("{text:?}"),
            Self::Integer(number) => number.to_string(),
            Self::Bool(flag) => flag.to_string(),
            Self::Array(_) => "an array".to_owned(),
            Self::Table(_) => "a table".to_owned(),
            Self::Other(kind) => (*kind).to_owned(),
        };
        format!("expected {expected}, found {found}")
    }

    pub(crate) fn string(&self) -> Result<String, String> {
        match self {
            Self::Untyped(text) | Self::String(text) if !text.is_empty() => Ok(text.clone()),
            _ => Err(self.mismatch("a string that is not empty")),
        }
    }

    /// Returns an array of strings, or the parts of an environment variable between its commas.
    pub(crate) fn strings(&self) -> Result<Vec<String>, String> {
        match self {
            Self::Untyped(text) => {
                let parts = text.split(',');
                parts
                    .map(|part| Self::String(part.trim().to_owned()).string())
                    .collect()
            }
            Self::Array(values) if values.is_empty() => {
                Err("the array is empty; add an entry, or remove the key".to_owned())
            }
            Self::Array(values) => values.iter().map(Self::string).collect(),
            _ => Err(self.mismatch("an array of strings")),
        }
    }

    fn path(&self) -> Result<PathBuf, String> {
        self.string().map(PathBuf::from)
    }

    fn bool(&self) -> Result<bool, String> {
        let flag = match self {
            Self::Untyped(text) => text.parse().ok(),
            Self::Bool(flag) => Some(*flag),
            _ => None,
        };
        flag.ok_or_else(|| self.mismatch("true or false"))
    }

    pub(crate) fn integer(&self) -> Result<u32, String> {
        let number = match self {
            Self::Untyped(text) => text.parse().ok(),
            Self::Integer(number) => u32::try_from(*number).ok(),
            _ => None,
        };
        number.ok_or_else(|| self.mismatch("an unsigned 32-bit integer"))
    }

    pub(crate) fn duration(&self) -> Result<Duration, String> {
        let duration = self
            .string()
            .ok()
            .and_then(|text| humantime::parse_duration(&text).ok());
        duration.ok_or_else(|| self.mismatch("a duration with a unit, such as \"500ms\" or \"3s\""))
    }

    fn voters(&self) -> Result<Vec<(String, String)>, String> {
        match self {
            Self::Untyped(text) => {
                let voters = text.split(',').map(|voter| {
                    let (name, address) = voter.split_once('=')?;
                    Some((name.trim().to_owned(), address.trim().to_owned()))
                });
                let voters: Option<_> = voters.collect();
                voters.ok_or_else(|| self.mismatch("NAME=HOST:PORT pairs, separated by commas"))
            }
            Self::Table(entries) if entries.is_empty() => {
                Err("the table is empty; list the voters, or remove it".to_owned())
            }
            Self::Table(entries) => {
                let voters = entries.iter().map(|(name, address)| match address {
                    Self::String(address) => Ok((name.clone(), address.clone())),
                    Self::Table(_) => {
                        Err(format!("put the name that starts with {name}. in quotes"))
                    }
                    _ => Err(address.mismatch(&format!("\"HOST:PORT\" for {name}"))),
                });
                voters.collect()
            }
            _ => Err(self.mismatch("a table of NAME = \"HOST:PORT\"")),
        }
    }
}
