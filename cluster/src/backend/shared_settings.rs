//! The settings that can change only while all nodes are stopped.
//!
//! Nodes with and without TLS cannot connect, and nodes with different Leases elect two leaders.
//! Such a node is refused before it takes part in anything. On etcd and on PostgreSQL alone, it
//! compares its settings with those of a running node. Otherwise, it cannot ask one, and compares
//! them with its last start.
//!
//! A node that looks for its cluster under other keys in etcd finds no running node either. Only a
//! data directory tells it from the first node of a new cluster.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::Write;
use std::path::Path;
use std::{fs, io};

#[cfg(feature = "etcd")]
use greenroom_resilience::logging;

use greenroom_protocols::journal::private_files;

use crate::config::{BackendKind, Config};
use crate::error::ClusterError;

/// The file in the data directory.
const FILE: &str = "shared-settings";

/// The file in which a node on etcd records where it found its cluster.
const ETCD_FILE: &str = "etcd-cluster";

/// Tells the `greenroom` command that a node on PostgreSQL alone refuses changes. Other nodes lack
/// this line, so they never differ in it.
#[cfg(feature = "postgres")]
pub(super) const READ_ONLY: &str = "admin.allow_writes: false\n";

/// Returns one line for each shared setting.
pub(super) fn describe(config: &Config) -> String {
    let tls = if config.tls.is_enabled() { "on" } else { "off" };
    let lease = config.kubernetes.lease.as_deref().unwrap_or("not set");
    let is_plaintext = config.insecure
        && config.secret.is_none()
        && config.backend() != BackendKind::Postgres
        && !config.tls.is_enabled();
    let insecure = if is_plaintext {
        "in effect"
    } else {
        "not in effect"
    };

    format!("tls: {tls}\nkubernetes.lease: {lease}\nnode.insecure: {insecure}\n")
}

/// Refuses the `own` settings if they differ from the `others`, which are those of `place`.
pub(super) fn compare(
    own: &str,
    others: &str,
    place: &str,
    remedy: &str,
) -> Result<(), ClusterError> {
    for (key, own) in own.lines().filter_map(|line| line.split_once(": ")) {
        let other = others
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
        if let Some(other) = other
            && other != own
        {
            let reason = format!(
                "is {own}, but {other} {place}, and cannot change one node at a time; change it \
                 back, or {remedy}"
            );
            return Err(ClusterError::config(key, reason));
        }
    }

    Ok(())
}

/// Compares the settings with those of the last start in the data directory, and records them.
pub(super) fn check_data_dir(config: &Config) -> Result<(), ClusterError> {
    if config.voters.len() < 2 && config.expected_voters.is_none() {
        return Ok(());
    }

    let path = config.data_dir.join(FILE);
    let own = describe(config);
    let recorded = read(&path)?;
    let remedy = format!("stop all nodes, and delete {} on each", path.display());
    compare(&own, &recorded, "at the last start", &remedy)?;

    if recorded != own {
        write(&path, &own).map_err(|error| unusable(&path, &error))?;
    }

    Ok(())
}

/// Refuses a node that was last on etcd, and would now start or join another cluster.
pub(super) fn check_etcd_cluster(config: &Config) -> Result<(), ClusterError> {
    let path = config.data_dir.join(ETCD_FILE);
    let remedy = format!(
        "delete {} to leave that cluster and its data",
        path.display()
    );
    let own = describe_etcd_cluster(config);
    compare(&own, &read(&path)?, "at the last start", &remedy)
}

/// Records the cluster that the node has joined on etcd, if `node.data_dir` is set.
#[cfg(feature = "etcd")]
pub(super) fn record_etcd_cluster(config: &Config) {
    if config.data_dir == Config::default().data_dir {
        return;
    }

    let path = config.data_dir.join(ETCD_FILE);
    let own = describe_etcd_cluster(config);
    if read(&path).is_ok_and(|recorded| recorded == own) {
        return;
    }

    let created = super::storage::create_data_dir(&config.data_dir);
    // The node works without a disk, so this must not stop it.
    if let Err(error) = created.and_then(|()| write(&path, &own)) {
        let error = unusable(&path, &error);
        logging::warn!(%error, "a change of `cluster.name` or `etcd.prefix` will not be refused");
    }
}

fn describe_etcd_cluster(config: &Config) -> String {
    let name = &config.cluster_name;
    let prefix = config.etcd.prefix.trim_end_matches('/');
    let endpoints = if config.etcd.is_enabled() {
        "set"
    } else {
        "not set"
    };
    format!("etcd.endpoints: {endpoints}\netcd.prefix: {prefix}\ncluster.name: {name}\n")
}

/// Returns the contents of the file, or nothing if there is none.
fn read(path: &Path) -> Result<String, ClusterError> {
    match fs::read(path) {
        Ok(recorded) => Ok(String::from_utf8_lossy(&recorded).into_owned()),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(String::new()),
        Err(error) => Err(unusable(path, &error)),
    }
}

/// Replaces the contents of the file. On Unix, only its owner can access a new one.
fn write(path: &Path, contents: &str) -> io::Result<()> {
    let mut options = private_files::options();
    let mut file = options.write(true).create(true).truncate(true).open(path)?;
    file.write_all(contents.as_bytes())
}

fn unusable(path: &Path, error: &io::Error) -> ClusterError {
    let reason = format!("cannot use {}: {error}", path.display());
    ClusterError::config("node.data_dir", reason)
}

/// Refuses a node without a disk that has been in a cluster on the embedded Raft.
#[cfg(any(feature = "etcd", feature = "postgres"))]
pub(super) fn check_no_replicas(config: &Config) -> Result<(), ClusterError> {
    let replicas = config.data_dir.join(super::storage::REPLICATED_DIR);
    if !replicas.exists() {
        return Ok(());
    }

    #[cfg(feature = "postgres")]
    if !config.etcd.is_enabled() {
        let reason = format!(
            "is set without voters, but {} has data of the embedded Raft; to keep Raft, set \
             `cluster.voters`, or else move the data with `greenroom export` and `greenroom \
             import`, and move that directory aside",
            replicas.display()
        );
        return Err(ClusterError::config(config.postgres.key(), reason));
    }

    let reason = format!(
        "is set, but {} has logs of the embedded Raft, which are not migrated; remove this key, \
         or stop all nodes and move that directory aside to start without them",
        replicas.display()
    );
    Err(ClusterError::config("etcd.endpoints", reason))
}
