//! [`Document`]: the keys that one source sets. The guide documents them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use greenroom_resilience::unstable::parsing;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::disk::Size;
use super::etcd::{self, Endpoints, Password};
use super::expected_voters::CountOrNames;
use super::memory;
use super::postgres::{self, DatabaseList, lease_ttl};
use super::settings::Config;

macro_rules! set {
    ($config:ident.$part:ident.$setter:ident(_), $value:ident) => {
        $config.$part = $config.$part.clone().$setter($value)
    };
    ($field:expr, $value:ident) => {
        $field = $value.into()
    };
}

/// Derives a serde struct with optional fields for each section. A row has the form
/// `key: Type => field = check`, where `check` converts the value for that field of [`Config`].
/// `field(_)` names a setter instead.
macro_rules! document {
    ($($section:ident: $name:ident {
        $($key:ident: $type:ty => $($field:ident).+ $(($setter:tt))? = $check:expr,)+
    })+) => {
        pub(super) const KEYS: &[&str] =
            &[$($(concat!(stringify!($section), ".", stringify!($key)),)+)+];

        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(super) struct Document { $($section: $name,)+ }

        $(#[derive(Default, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct $name { $($key: Option<$type>,)+ })+

        impl Document {
            /// Overrides `config` with the keys that are set. `origin` names the place that sets a
            /// key. Fails with a key and a reason.
            pub(super) fn apply(
                self,
                config: &mut Config,
                origin: &dyn Fn(&str) -> String,
            ) -> Result<(), (&'static str, String)> {
                $($(if let Some(value) = self.$section.$key {
                    let key = concat!(stringify!($section), ".", stringify!($key));
                    let value = $check(value).map_err(|reason| (key, reason))?;
                    set!(config.$($field).+ $(($setter))?, value);
                    config.origins.record(key, origin(key));
                })+)+
                Ok(())
            }
        }
    };
}

document! {
    cluster: ClusterSection {
        name: String => cluster_name = text,
        id: u32 => cluster_id = cluster_id,
        secret: Secret => secret = |secret| credential(secret).map(Password),
        voters: BTreeMap<String, toml::Value> => voters = voters,
        expected_voters: CountOrNames => expected_voters = CountOrNames::check,
        must_exist: bool => must_exist = Ok,
        mark: String => mark = text,
    }
    discovery: DiscoverySection {
        addresses: Vec<String> => discovery.addresses = list,
        dns: String => discovery.dns = text,
        dns_srv: String => discovery.dns_srv = text,
        name_servers: Vec<String> => discovery.name_servers = name_servers,
        pod_selector: String => discovery.pod_selector = text,
        port: u32 => discovery.port = Ok,
        interval: HumanDuration => discovery.interval = duration,
    }
    node: NodeSection {
        name: String => node_name = text,
        listen: String => listen = text,
        advertise: String => advertise = text,
        data_dir: String => data_dir = path,
        insecure: bool => insecure = Ok,
    }
    disk: DiskSection {
        reserve: Size => disk.reserve = |Size(bytes)| Ok(bytes),
        verify_rate: Size => disk.verify_rate = Size::above_zero,
        verify_interval: HumanDuration => disk.verify_interval = duration,
        purge_interval: HumanDuration => disk.purge_interval = duration,
    }
    transfer: TransferSection {
        leave_journals: bool => leaves_journals = Ok,
    }
    memory: MemorySection {
        budget: Size => memory.budget = memory::budget,
    }
    tls: TlsSection {
        certificate: String => tls.certificate = path,
        key: String => tls.key = credential_path,
        ca: String => tls.ca = path,
        spiffe_id: String => tls.spiffe_id = text,
    }
    etcd: EtcdSection {
        endpoints: Endpoints => etcd.endpoints = Endpoints::check,
        lease_ttl: HumanDuration => etcd.lease_ttl = |HumanDuration(ttl)| etcd::lease_ttl(ttl),
        user: String => etcd.user = text,
        password: Secret => etcd.password = |Secret(secret)| text(secret).map(Password),
        prefix: String => etcd.prefix = text,
        ca: String => etcd.ca = path,
        certificate: String => etcd.certificate = path,
        key: String => etcd.key = credential_path,
    }
    kubernetes: KubernetesSection {
        kubeconfig: String => kubernetes.kubeconfig = credential_path,
        lease: String => kubernetes.lease = text,
        lease_duration: HumanDuration => kubernetes.lease_duration = duration,
        namespace: String => kubernetes.namespace = text,
    }
    postgres: PostgresSection {
        url: Secret => postgres.url = |Secret(url)| postgres::url(&url),
        databases: DatabaseList => postgres.databases = DatabaseList::check,
        lease_ttl: HumanDuration => postgres.lease_ttl = |HumanDuration(ttl)| lease_ttl(ttl),
    }
    admin: AdminSection {
        listen: String => admin.listen = admin_listen,
        token: Secret => admin.token = credential,
        token_file: String => admin.token_file = credential_path,
        allow_writes: bool => admin.allow_writes = Ok,
    }
    health: HealthSection {
        interval: HumanDuration => health.interval = duration,
        timeout: HumanDuration => health.timeout = duration,
        failure_duration: HumanDuration => health.failure_duration = duration,
        recovery_duration: HumanDuration => health.recovery_duration = duration,
        max_disk_latency: HumanDuration => health.max_disk_latency = duration,
        max_write_age: HumanDuration => health.max_write_age = duration,
        probation: HumanDuration => health.probation = duration,
        allow_stranded: bool => health.allow_stranded = Ok,
    }
    raft: RaftSection {
        heartbeat_interval: HumanDuration => raft.heartbeat_interval(_) = duration,
        election_timeout_min: HumanDuration => raft.election_timeout_min(_) = duration,
        election_timeout_max: HumanDuration => raft.election_timeout_max(_) = duration,
    }
    sharding: ShardingSection {
        shard_count: u32 => sharding.shard_count(_) = Ok,
        lease_duration: HumanDuration => sharding.lease_duration(_) = duration,
        buffer_size: usize => sharding.buffer_size(_) = Ok,
        handoff_timeout: HumanDuration => sharding.handoff_timeout(_) = duration,
        impaired_handoff_timeout: HumanDuration => sharding.impaired_handoff_timeout(_) = duration,
        max_clock_offset: HumanDuration => sharding.max_clock_offset(_) = duration,
        weight: u32 => weight = Ok,
    }
}

/// A string whose errors omit the value, unlike those of serde.
struct Secret(String);

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        String::deserialize(value)
            .map(Self)
            .map_err(|_| Error::custom("expected a string"))
    }
}

struct HumanDuration(Duration);

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let text = String::deserialize(value).unwrap_or_default();
        if let Some(ambiguity) = parsing::duration_ambiguity(&text) {
            return Err(Error::custom(ambiguity));
        }

        parsing::duration(&text)
            .map(Self)
            .ok_or_else(|| Error::custom(r#"expected a duration with a unit, such as "500ms""#))
    }
}

fn duration(HumanDuration(duration): HumanDuration) -> Result<Duration, String> {
    Ok(duration)
}

fn text(text: String) -> Result<String, String> {
    if text.is_empty() {
        return Err("expected a string that is not empty".to_owned());
    }
    Ok(text)
}

fn path(path: String) -> Result<PathBuf, String> {
    // A later error would quote the path.
    if path.contains("-----BEGIN") {
        return Err("expected the path of a file, found the contents of one".to_owned());
    }

    if path.starts_with("~/") {
        let reason = "only a shell expands `~`; give the whole path, or start with `./~/` for a \
                      directory of that name";
        return Err(reason.to_owned());
    }

    text(path).map(PathBuf::from)
}

/// Refuses the path of a file, which anyone could guess.
fn credential(Secret(text): Secret) -> Result<String, String> {
    let path = Path::new(&text);
    if path.is_absolute() && path.exists() {
        return Err("expected the contents of a file, found its path".to_owned());
    }
    Ok(text)
}

fn credential_path(text: String) -> Result<super::CredentialPath, String> {
    path(text).map(super::CredentialPath)
}

fn list(entries: Vec<String>) -> Result<Vec<String>, String> {
    if entries.is_empty() {
        return Err("the array is empty; add an entry, or remove the key".to_owned());
    }
    entries.into_iter().map(text).collect()
}

fn cluster_id(id: u32) -> Result<u8, String> {
    u8::try_from(id).map_err(|_| format!("expected a number from 0 to 255, found {id}"))
}

fn voters(table: BTreeMap<String, toml::Value>) -> Result<Vec<(String, String)>, String> {
    if table.is_empty() {
        return Err("the table is empty; list the voters, or remove it".to_owned());
    }

    table
        .into_iter()
        .map(|(name, address)| match address {
            toml::Value::String(address) => Ok((name, address)),
            toml::Value::Table(_) => {
                Err(format!("put the name that starts with {name}. in quotes"))
            }
            _ => Err(format!("expected \"HOST:PORT\" for {name}")),
        })
        .collect()
}

/// Parses IP addresses with optional ports.
fn name_servers(servers: Vec<String>) -> Result<Vec<SocketAddr>, String> {
    let parse = |text: String| match text.parse::<IpAddr>() {
        Ok(ip) => Ok(SocketAddr::new(ip, 53)),
        Err(_) => text
            .parse()
            .map_err(|_| format!("expected IP or IP:PORT, found {text:?}")),
    };
    list(servers)?.into_iter().map(parse).collect()
}

fn admin_listen(address: String) -> Result<String, String> {
    if !cfg!(feature = "axum") {
        return Err("enable the `axum` feature of greenroom".to_owned());
    }
    text(address)
}
