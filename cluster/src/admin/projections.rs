//! Lists and controls the projections of durable entities. Every node can read the store and reach
//! the shards, so the endpoint need not host any entities.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_durable::{CommandError, ProjectionAction, ProjectionStatus};
use serde::Deserialize;

use super::error::{ApiError, ApiResult};
use super::parked::runtime;
use super::responses::Listing;
use crate::cluster::Cluster;

/// What to do with a projection. It is passed in the query, so that the audit log shows all of it.
#[derive(Deserialize)]
pub(super) struct Command {
    #[serde(rename = "type")]
    entity_type: String,
    name: String,
    action: ProjectionAction,
}

pub(super) async fn list(State(cluster): State<Cluster>) -> ApiResult<Listing<ProjectionStatus>> {
    let runtime = runtime(&cluster).await?;
    let items = runtime.projections().await.map_err(ApiError::unavailable)?;
    Ok(Json(Listing {
        items,
        warnings: Vec::new(),
    }))
}

pub(super) async fn control(
    State(cluster): State<Cluster>,
    Query(command): Query<Command>,
) -> ApiResult<()> {
    let runtime = runtime(&cluster).await?;
    let result = runtime.control_projection(&command.entity_type, &command.name, command.action);
    let cause = match result.await {
        Ok(()) => return Ok(Json(())),
        Err(CommandError::Invalid(error)) => return Err(ApiError::not_found(error)),
        // The messages of these errors describe a command to a single entity.
        Err(CommandError::Failed(cause)) => return Err(ApiError::refused(cause)),
        Err(CommandError::Unavailable(cause) | CommandError::Unknown(cause)) => cause,
        Err(error) => error.to_string(),
    };

    let remedy = match command.action {
        ProjectionAction::Rebuild => "pause it and clear its read model before you repeat this",
        _ => "repeat this once the cause is fixed",
    };
    Err(ApiError::unavailable(format!(
        "{cause}; the projection may have changed in some shards, so {remedy}"
    )))
}
