//! Refuses a node that would leave its data behind because of how its variables are read.
//!
//! A variable that the program has not passed, or that has lost a line break, can select an empty
//! place while the data is where the program's own settings point. The node cannot tell which of
//! the two its operator has meant.

use std::fs::canonicalize;
use std::path::Path;

use super::storage::REPLICATED_DIR;
use crate::config::{BackendKind, Config, Reading};
use crate::error::ClusterError;
use crate::node::DEFAULT_NAME;
#[cfg(feature = "etcd")]
use crate::node::LocalNode;

const DATA_DIR: &str = "node.data_dir";
#[cfg(any(feature = "etcd", feature = "postgres"))]
const NAME: &str = "cluster.name";
#[cfg(feature = "etcd")]
const PREFIX: &str = "etcd.prefix";

/// Fails if the node has data where it would look with only the program's own, untrimmed settings,
/// and `config` selects another place.
pub(crate) fn check_directory(config: &Config) -> Result<(), ClusterError> {
    let default = Config::default().data_dir;
    let literal = match config.origins.reading(DATA_DIR) {
        Some(Reading::Trimmed(written)) => Path::new(written),
        Some(Reading::ByDefault) => &default,
        Some(Reading::Literal) | None => &config.data_dir,
    };
    if !literal.join(REPLICATED_DIR).exists() || is_another_voter(config) {
        return Ok(());
    }

    let is_moved = canonicalize(literal).ok() != canonicalize(&config.data_dir).ok();
    let (key, selected) = match config.backend() {
        #[cfg(feature = "postgres")]
        BackendKind::Postgres if is_by_default(config, config.postgres.key()) => {
            (config.postgres.key(), describe_schema(&config.cluster_name))
        }
        BackendKind::Etcd if is_by_default(config, "etcd.endpoints") => {
            let endpoints = config.etcd.endpoints.join(",");
            ("etcd.endpoints", format!("etcd at {endpoints}"))
        }
        _ if is_moved => (DATA_DIR, format!("the directory {:?}", config.data_dir)),
        _ => return Ok(()),
    };

    let existing = format!("the directory {literal:?}");
    Err(refusal(config, key, &selected, &existing))
}

/// Like [`check_directory`], for the schema in PostgreSQL.
#[cfg(feature = "postgres")]
pub(crate) async fn check_database(config: &Config, system: &str) -> Result<(), ClusterError> {
    let name = literal_name(config);
    let has_database = config.uses_postgres() && !is_by_default(config, config.postgres.key());
    if name == config.cluster_name || !has_database {
        return Ok(());
    }

    if !super::postgres::has_data_of(config, &name, system).await? {
        return Ok(());
    }

    let selected = describe_schema(&config.cluster_name);
    Err(refusal(config, NAME, &selected, &describe_schema(&name)))
}

/// Like [`check_directory`], for the keys in etcd.
#[cfg(feature = "etcd")]
pub(super) async fn check_etcd(config: &Config, local: &LocalNode) -> Result<(), ClusterError> {
    let name = literal_name(config);
    let mut etcd = config.etcd.clone();
    etcd.prefix = literal(config, PREFIX, &etcd.prefix, Config::default().etcd.prefix);

    let selected = config.etcd.cluster_prefix(&config.cluster_name);
    let existing = etcd.cluster_prefix(&name);
    if selected == existing || is_by_default(config, "etcd.endpoints") {
        return Ok(());
    }

    if !super::etcd::has_data_of(&etcd, &name, local).await? {
        return Ok(());
    }

    let key = if name == config.cluster_name {
        PREFIX
    } else {
        NAME
    };
    let [selected, existing] = [selected, existing].map(|keys| format!("the etcd keys {keys:?}"));
    Err(refusal(config, key, &selected, &existing))
}

#[cfg(any(feature = "etcd", feature = "postgres"))]
fn literal_name(config: &Config) -> String {
    literal(
        config,
        NAME,
        &config.cluster_name,
        Config::default().cluster_name,
    )
}

/// Returns the value of `key` as the program has passed it.
#[cfg(any(feature = "etcd", feature = "postgres"))]
fn literal(config: &Config, key: &str, value: &str, default: String) -> String {
    match config.origins.reading(key) {
        Some(Reading::Trimmed(written)) => written.clone(),
        Some(Reading::ByDefault) => default,
        Some(Reading::Literal) | None => value.to_owned(),
    }
}

fn is_by_default(config: &Config, key: &str) -> bool {
    config.origins.reading(key) == Some(&Reading::ByDefault)
}

/// Returns whether the variables make the program one of several nodes, each with its own name and
/// directory. The default directory is then that of another node, which was started without them.
fn is_another_voter(config: &Config) -> bool {
    let has_voters = config.voters.len() > 1 || config.expected_voters.is_some();
    let is_renamed =
        is_by_default(config, "node.name") && config.node_name.as_deref() != Some(DEFAULT_NAME);
    has_voters && is_renamed && is_by_default(config, DATA_DIR)
}

#[cfg(feature = "postgres")]
fn describe_schema(cluster_name: &str) -> String {
    let schema = super::postgres::schema(cluster_name);
    format!("the PostgreSQL schema {schema:?}")
}

fn refusal(config: &Config, key: &str, selected: &str, existing: &str) -> ClusterError {
    let reason = if is_by_default(config, key) {
        format!(
            "selects {selected}, but without this variable the node has its data in {existing}; to \
             keep using that, remove the variable; to leave it, move it away, or pass the \
             variables to `ClusterBuilder::env`"
        )
    } else {
        format!(
            "selects {selected} once it is trimmed, but the node has its data in {existing}; to \
             keep using that, set that exact value in code or TOML instead; to leave it, remove \
             the white space"
        )
    };
    ClusterError::config(key, reason)
}
