//! [`raise_cluster_id`]: lets nodes start on a restored database.

use greenroom_protocols::replicated_log::external::ClusterTables;

use super::database::{explain, first_database};
use crate::backend::abandoned_data;
use crate::config::{BackendKind, Config};
use crate::error::ClusterError;

/// Raises the ID of the cluster that `config` names, and returns where that is. The settings often
/// come from the environment, so the operator may not know it.
pub(crate) async fn raise_cluster_id(config: &Config, id: u8) -> Result<String, ClusterError> {
    config.validate_shards()?;
    if config.backend() != BackendKind::Postgres {
        let reason = "only a cluster on PostgreSQL alone has its ID in the database; give the \
                      settings of its nodes, or for another cluster, raise this key on all nodes";
        return Err(ClusterError::config("cluster.id", reason));
    }

    abandoned_data::check_database(config).await?;

    let postgres = first_database(config)?;
    let location = postgres.location();
    match ClusterTables::raise_id(&postgres, id).await {
        Ok(()) => Ok(location),
        Err(error) => Err(explain(config, &error.in_database(location))),
    }
}
