//! Cancels the timers for which the running release has no handler.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;

use super::entities::failed;
use super::error::ApiResult;
use super::parked::runtime;
use crate::cluster::Cluster;

/// It is passed in the query, so that the audit log shows all of it.
#[derive(Deserialize)]
pub(super) struct Stranded {
    #[serde(rename = "type")]
    entity_type: String,
    method: String,
}

/// Responds with the number of cancelled timers, which is 0 once none is left.
pub(super) async fn cancel(
    State(cluster): State<Cluster>,
    Query(stranded): Query<Stranded>,
) -> ApiResult<usize> {
    let runtime = runtime(&cluster).await?;
    let cancelled = runtime.cancel_stranded_timers(&stranded.entity_type, &stranded.method);
    cancelled.await.map(Json).map_err(failed)
}
