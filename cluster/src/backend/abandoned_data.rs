//! Refuses a node that would leave its data behind because of how its variables are read.
//!
//! A variable that the program has not passed, or that has lost a line break, can select an empty
//! place while the data is where the default or the untrimmed value points. The node cannot tell
//! which of the two its operator has meant.

use std::fs::{self, canonicalize};
use std::io::Write;
use std::path::Path;

use greenroom_protocols::journal::private_files;

use super::storage::REPLICATED_DIR;
use crate::config::{Alternative, BackendKind, Config, DEFAULT_DATA_DIR, Reading};
use crate::error::ClusterError;
use crate::node::DEFAULT_NAME;
#[cfg(feature = "etcd")]
use crate::node::LocalNode;

const DATA_DIR: &str = "node.data_dir";
#[cfg(any(feature = "etcd", feature = "postgres"))]
const NAME: &str = "cluster.name";

/// The file in the data directory with the system that last opened it after reading the variables.
/// The stores cannot tell, because a running node locks them.
const LAST_SYSTEM_FILE: &str = "last-system";

/// Lets [`check_directory`] tell whose data the directory of this node has.
pub(super) fn record_last_system(config: &Config) {
    let (Some(system), true) = (&config.system_name, config.has_read_process_env) else {
        return;
    };

    let mut options = private_files::options();
    options.write(true).create(true).truncate(true);

    // Without the file, the check only refuses more, so a full disk must not stop the node.
    let path = config.data_dir.join(LAST_SYSTEM_FILE);
    let _ = (options.open(&path)).and_then(|mut file| file.write_all(system.as_bytes()));

    // The `fsGroup` of a Pod opens existing files to the group.
    let _ = private_files::restrict(&path);
}

/// Fails if the node has its data in a directory that `config` does not select, but would have
/// without reading or trimming a variable.
pub(crate) fn check_directory(config: &Config) -> Result<(), ClusterError> {
    if let Some((key, selected)) = server_by_default(config)
        && has_own_data(config, &config.data_dir)
    {
        let existing = describe_directory(&config.data_dir);
        return Err(refusal(key, Reading::ByDefault, &selected, &existing));
    }

    for Alternative { value, reading } in config.origins.alternatives(DATA_DIR, DEFAULT_DATA_DIR) {
        let directory = Path::new(&value);
        let is_same = canonicalize(directory).ok() == canonicalize(&config.data_dir).ok();
        if is_same || !has_own_data(config, directory) {
            continue;
        }

        let selected = match server_by_default(config) {
            Some((_, server)) => server,
            None => describe_directory(&config.data_dir),
        };
        let existing = describe_directory(directory);
        return Err(refusal(DATA_DIR, reading, &selected, &existing));
    }

    Ok(())
}

/// Returns the key and a description of the server that replaces the data directory, if the program
/// has not asked for it.
fn server_by_default(config: &Config) -> Option<(&'static str, String)> {
    let (key, description) = match config.backend() {
        #[cfg(feature = "postgres")]
        BackendKind::Postgres => (config.postgres.key(), describe_schema(&config.cluster_name)),
        BackendKind::Etcd => {
            let endpoints = config.etcd.endpoints.join(",");
            ("etcd.endpoints", format!("etcd at {endpoints}"))
        }
        _ => return None,
    };

    config
        .origins
        .is_by_default(key)
        .then_some((key, description))
}

/// Returns whether `directory` has data that may be this node's.
fn has_own_data(config: &Config, directory: &Path) -> bool {
    if !directory.join(REPLICATED_DIR).exists() {
        return false;
    }

    // A node that ignored its variables may have had the very same ones.
    let last_system = fs::read_to_string(directory.join(LAST_SYSTEM_FILE)).unwrap_or_default();
    if last_system.is_empty() {
        return true;
    }

    let is_of_another_system = config
        .system_name
        .as_ref()
        .is_some_and(|own| *own != last_system);
    !is_of_another_system && !is_another_voter(config)
}

/// Returns whether the variables make the program one of several nodes, each with its own name and
/// directory. The default directory is then that of a node which was started without them.
fn is_another_voter(config: &Config) -> bool {
    let has_voters = config.voters.len() > 1 || config.expected_voters.is_some();
    let is_renamed = config.node_name.as_deref() != Some(DEFAULT_NAME);
    let keys_are_by_default = ["node.name", DATA_DIR].map(|key| config.origins.is_by_default(key));
    has_voters && is_renamed && keys_are_by_default == [true, true]
}

/// Like [`check_directory`], for the schema in PostgreSQL.
#[cfg(feature = "postgres")]
pub(crate) async fn check_database(config: &Config) -> Result<(), ClusterError> {
    if !config.uses_postgres() {
        return Ok(());
    }

    for Alternative { value, reading } in other_names(config, config.postgres.key()) {
        if super::postgres::has_data_of(config, &value).await? {
            let selected = describe_schema(&config.cluster_name);
            return Err(refusal(NAME, reading, &selected, &describe_schema(&value)));
        }
    }

    Ok(())
}

/// Like [`check_directory`], for the keys in etcd.
#[cfg(feature = "etcd")]
pub(super) async fn check_etcd(config: &Config, local: &LocalNode) -> Result<(), ClusterError> {
    const PREFIX: &str = "etcd.prefix";
    const ENDPOINTS: &str = "etcd.endpoints";

    let default_prefix = Config::default().etcd.prefix;
    let prefixes = reachable(
        config,
        ENDPOINTS,
        config.origins.alternatives(PREFIX, &default_prefix),
    );
    let names = other_names(config, ENDPOINTS);

    // Each place is a key that differs, how it was read, a prefix and a cluster's name.
    let mut places = Vec::new();
    for prefix in &prefixes {
        places.push((PREFIX, prefix.reading, &prefix.value, &config.cluster_name));
    }
    for name in &names {
        let prefixes = prefixes.iter().map(|prefix| &prefix.value);
        for prefix in prefixes.chain([&config.etcd.prefix]) {
            places.push((NAME, name.reading, prefix, &name.value));
        }
    }

    let describe = |keys: &str| format!("the etcd keys {keys:?}");
    let selected = config.etcd.cluster_prefix(&config.cluster_name);
    for (key, reading, prefix, name) in places {
        let mut etcd = config.etcd.clone();
        etcd.prefix.clone_from(prefix);

        let existing = etcd.cluster_prefix(name);
        if existing != selected && super::etcd::has_data_of(&etcd, name, local).await? {
            return Err(refusal(
                key,
                reading,
                &describe(&selected),
                &describe(&existing),
            ));
        }
    }

    Ok(())
}

/// Returns the other names under which the node may have data on the server in `server_key`.
#[cfg(any(feature = "etcd", feature = "postgres"))]
fn other_names(config: &Config, server_key: &str) -> Vec<Alternative> {
    let mut names = config
        .origins
        .alternatives(NAME, crate::config::DEFAULT_CLUSTER_NAME);
    names.retain(|name| name.value != config.cluster_name);
    reachable(config, server_key, names)
}

/// Omits the defaults if the server is in a variable too: a node that ignored one ignored both.
#[cfg(any(feature = "etcd", feature = "postgres"))]
fn reachable(config: &Config, server_key: &str, mut places: Vec<Alternative>) -> Vec<Alternative> {
    if config.origins.is_by_default(server_key) {
        places.retain(|place| place.reading != Reading::ByDefault);
    }
    places
}

fn describe_directory(directory: &Path) -> String {
    format!("the directory {directory:?}")
}

#[cfg(feature = "postgres")]
fn describe_schema(cluster_name: &str) -> String {
    let schema = super::postgres::schema(cluster_name);
    format!("the PostgreSQL schema {schema:?}")
}

fn refusal(key: &str, reading: Reading, selected: &str, existing: &str) -> ClusterError {
    let reason = match reading {
        Reading::ByDefault => format!(
            "selects {selected}, but without this variable the node would use {existing}, which \
             has data; if that is this node's, remove the variable, and otherwise move the data \
             away, or pass the variables to `ClusterBuilder::env`"
        ),
        Reading::Trimmed => format!(
            "selects {selected} once it is trimmed, but the node has its data in {existing}; to \
             keep using that, set that exact value in code or TOML instead; to leave it, remove \
             the white space"
        ),
    };
    ClusterError::config(key, reason)
}
