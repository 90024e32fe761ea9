//! The settings that can change only while all nodes are stopped.
//!
//! Nodes with and without TLS cannot connect, and nodes with different Leases elect two leaders.
//! Such a node is refused before it takes part in anything. On etcd, it compares its settings with
//! those of a running node. Otherwise, it cannot ask one, and compares them with its last start.

use std::fs;
use std::io::ErrorKind;

use crate::config::Config;
use crate::error::ClusterError;

/// The file in the data directory.
const FILE: &str = "shared-settings";

const KEYS: [&str; 2] = ["tls", "kubernetes.lease"];

/// Returns one line for each of the [`KEYS`].
pub(super) fn describe(config: &Config) -> String {
    let has_tls = config.tls.identity.is_some() || config.tls.certificate.is_some();
    let lease = config.kubernetes.lease.as_deref();
    let values = [
        if has_tls { "on" } else { "off" },
        lease.unwrap_or("not set"),
    ];
    let lines = KEYS.iter().zip(values);
    lines
        .map(|(key, value)| format!("{key}: {value}\n"))
        .collect()
}

/// Refuses the `own` settings if they differ from the `others`, which are those of `place`.
pub(super) fn compare(
    own: &str,
    others: &str,
    place: &str,
    remedy: &str,
) -> Result<(), ClusterError> {
    for key in KEYS {
        let [own, other] = [own, others].map(|settings| {
            (settings.lines()).find_map(|line| line.strip_prefix(key)?.strip_prefix(": "))
        });
        if let Some((own, other)) = own.zip(other).filter(|(own, other)| own != other) {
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
    let (path, own) = (config.data_dir.join(FILE), describe(config));
    let unusable = |error| {
        ClusterError::config(
            "node.data_dir",
            format!("cannot use {}: {error}", path.display()),
        )
    };
    let recorded = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        recorded => String::from_utf8_lossy(&recorded.map_err(unusable)?).into_owned(),
    };
    let remedy = format!("stop all nodes, and delete {} on each", path.display());
    compare(&own, &recorded, "at the last start", &remedy)?;
    match recorded == own {
        true => Ok(()),
        false => fs::write(&path, own).map_err(unusable),
    }
}

/// Refuses a node on etcd that has been in a cluster on the embedded Raft.
#[cfg(feature = "etcd")]
pub(super) fn check_no_replicas(config: &Config) -> Result<(), ClusterError> {
    let replicas = config.data_dir.join(super::storage::REPLICATED_DIR);
    if !replicas.exists() {
        return Ok(());
    }
    let reason = format!(
        "is set, but {} has logs of the embedded Raft, which are not migrated; remove this key, \
         or stop all nodes and move that directory aside to start without them",
        replicas.display()
    );
    Err(ClusterError::config("etcd.endpoints", reason))
}
