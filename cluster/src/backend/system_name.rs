//! Keeps apart the services that leave `cluster.name` unset.
//!
//! # Design
//!
//! All such services have the same default name. Deriving it from the system's name instead would
//! hide the data that is stored under the default. So the first node with that name records the
//! name of its system with the data, and nodes of other systems are refused. A node that sets the
//! name is never refused, which makes that the remedy.
//!
//! The data directory, etcd and PostgreSQL each have their own record. A node checks it before its
//! first write, and writes it only after the store has accepted its other settings, so that a
//! misconfigured node does not lock the real owner out. Voters share no store, and compare their
//! systems in the handshake.
//!
//! Backups and moves of shards keep the record. An export omits it like the cluster's name, because
//! the import creates another cluster.

use std::path::Path;

use crate::error::ClusterError;

/// Where the name of a system is recorded.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    DataDir(&'a Path),
    /// The start of the cluster's keys.
    #[cfg(feature = "etcd")]
    Etcd(&'a str),
    #[cfg(feature = "postgres")]
    Postgres(&'a greenroom_protocols::postgres::Postgres),
}

/// Refuses the system named `own` if another one is `recorded` in `place`.
pub(super) fn compare(
    own: &str,
    recorded: Option<&str>,
    place: Place<'_>,
) -> Result<(), ClusterError> {
    let Some(owner) = recorded.filter(|owner| *owner != own) else {
        return Ok(());
    };

    // A directory holds only one cluster, whereas a server has room for any number.
    let (place, remedy) = match place {
        Place::DataDir(path) => (
            path.display().to_string(),
            "another name and another `node.data_dir`",
        ),
        #[cfg(feature = "etcd")]
        Place::Etcd(keys) => (format!("etcd under {keys}"), "another name"),
        #[cfg(feature = "postgres")]
        Place::Postgres(postgres) => (postgres.location(), "another name"),
    };

    let reason = format!(
        "not set, and the data in {place} belongs to the system {owner:?}, not to {own:?}; to use \
         this data, set `cluster.name = \"greenroom\"`, or for a new, empty cluster, choose \
         {remedy}"
    );
    Err(ClusterError::config("cluster.name", reason))
}
