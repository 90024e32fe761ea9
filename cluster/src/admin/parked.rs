//! Lists, retries and discards the parked messages of durable entities. Every node can read the
//! store and reach the senders, so the endpoint need not host any entities.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_durable::{CommandError, EntityRuntime, ParkedMessage, TaskOutcome};
use serde::Deserialize;
use serde_json::{Value, json};

use super::cbor::record_to_json;
use super::error::{ApiError, ApiResult};
use super::responses::{Listing, MAX_LISTED};
use crate::cluster::Cluster;
use crate::components::ClusterExt;
use crate::error::ClusterError;

#[derive(Deserialize)]
pub(super) struct ListOptions {
    limit: Option<usize>,
    /// The last ID of the previous page.
    after: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Retry,
    Discard,
}

#[derive(Deserialize)]
pub(super) struct Selection {
    id: String,
}

/// What to do with a message. It is passed in the query, so that the audit log shows the ID.
#[derive(Deserialize)]
pub(super) struct Command {
    id: String,
    action: Action,
    /// The new ID for the saga of a start that is retried.
    saga_id: Option<String>,
}

pub(super) async fn runtime(cluster: &Cluster) -> Result<EntityRuntime, ApiError> {
    cluster.entity_runtime().await.map_err(|error| match error {
        // The backend has no store for entities, so a repeat would fail too.
        ClusterError::Config(_) => ApiError::refused(error),
        _ => ApiError::unavailable(error),
    })
}

pub(super) async fn list(
    State(cluster): State<Cluster>,
    Query(options): Query<ListOptions>,
) -> ApiResult<Listing<ParkedMessage>> {
    let limit = options.limit.unwrap_or(MAX_LISTED).min(MAX_LISTED);
    let runtime = runtime(&cluster).await?;

    // Asking for one more than the limit shows whether the listing is complete.
    let mut items = runtime
        .parked_after(options.after.as_deref(), limit + 1)
        .await
        .map_err(api_error)?;

    let mut warnings = Vec::new();
    if items.len() > limit {
        items.truncate(limit);
        warnings.push(format!(
            "listing only {limit} of the parked messages; to see the next ones, pass the last ID \
             as `after`"
        ));
    }

    Ok(Json(Listing { items, warnings }))
}

pub(super) async fn outcome(
    State(cluster): State<Cluster>,
    Query(Selection { id }): Query<Selection>,
) -> ApiResult<Value> {
    let outcome = runtime(&cluster).await?.parked_outcome(&id).await;
    match outcome.map_err(api_error)? {
        Some(TaskOutcome::Done(value)) => Ok(Json(json!({ "done": record_to_json(&value) }))),
        Some(TaskOutcome::Refused(error)) => Ok(Json(json!({ "refused": error.to_string() }))),
        Some(TaskOutcome::Unknown(error)) => Ok(Json(json!({ "unknown": error.to_string() }))),
        None => Err(ApiError::not_found("no outcome is parked with this ID")),
    }
}

pub(super) async fn control(
    State(cluster): State<Cluster>,
    Query(Command {
        id,
        action,
        saga_id,
    }): Query<Command>,
) -> ApiResult<()> {
    let runtime = runtime(&cluster).await?;
    let result = match (action, saga_id) {
        (Action::Retry, None) => runtime.retry_parked(&id).await,
        (Action::Retry, Some(saga_id)) => runtime.retry_parked_as(&id, &saga_id).await,
        (Action::Discard, _) => runtime.discard_parked(&id).await,
    };

    match result {
        Ok(true) => Ok(Json(())),
        Ok(false) => Err(ApiError::not_found(
            "the message is not parked; it may already have been retried or discarded",
        )),
        Err(CommandError::Failed(reason)) => Err(ApiError::refused(reason)),
        Err(error) => Err(api_error(error)),
    }
}

pub(super) fn api_error(error: CommandError) -> ApiError {
    match error {
        CommandError::Invalid(error) => ApiError::not_found(error),
        error => ApiError::unavailable(error),
    }
}
