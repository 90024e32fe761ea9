//! `cluster.mark`: keeps a process that has only the URL out of a cluster.
//!
//! The first node with a mark records it. Nodes compare it only when they start, so that those
//! without it keep running during the deployment that adds it.

use greenroom_protocols::postgres::{Postgres, PostgresError};
use greenroom_protocols::replicated_log::external::{ClusterTables, Label};

use crate::config::Config;
use crate::error::ClusterError;

/// Records the mark of a node unless the cluster has one, and returns that of the cluster.
pub(super) async fn record(
    config: &Config,
    postgres: &Postgres,
) -> Result<Option<String>, PostgresError> {
    match config.mark.as_deref().filter(|_| config.is_node()) {
        Some(own) => ClusterTables::record_label(postgres, Label::Mark, own)
            .await
            .map(Some),
        None => ClusterTables::label(postgres, Label::Mark).await,
    }
}

/// Refuses a node that lacks the `recorded` mark. The `greenroom` command needs none.
pub(super) fn compare(
    config: &Config,
    recorded: Option<&str>,
    postgres: &Postgres,
) -> Result<(), ClusterError> {
    let own = config.mark.as_deref();
    let Some(recorded) = recorded.filter(|recorded| config.is_node() && own != Some(recorded))
    else {
        return Ok(());
    };

    let own = own.map_or_else(|| "not set".to_owned(), |own| format!("is {own:?}"));
    let reason = format!(
        "{own}, but the cluster in {} is marked as {recorded:?}; correct the URL, or set that mark \
         if this process belongs there; to change it, see \
         `docs/cluster/postgres.md#marking-a-cluster`",
        postgres.location()
    );
    Err(ClusterError::config("cluster.mark", reason))
}
