//! Lists, retries and cancels the tasks of durable entities, and pauses and resumes all work.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_durable::TaskInfo;
use serde::Deserialize;

use super::error::{ApiError, ApiResult};
use super::parked::{api_error, runtime};
use super::responses::{Listing, MAX_LISTED};
use crate::cluster::Cluster;

#[derive(Deserialize)]
pub(super) struct ListOptions {
    /// Whether to include the pending tasks that have not failed.
    #[serde(default)]
    all: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Retry,
    Cancel,
}

/// What to do with a task. It is passed in the query, so that the audit log shows the ID.
#[derive(Deserialize)]
pub(super) struct Command {
    id: String,
    action: Action,
}

pub(super) async fn list(
    State(cluster): State<Cluster>,
    Query(options): Query<ListOptions>,
) -> ApiResult<Listing<TaskInfo>> {
    let runtime = runtime(&cluster).await?;

    // Asking for one more than the limit shows whether the listing is complete.
    let items = if options.all {
        runtime.pending_tasks(MAX_LISTED + 1).await
    } else {
        runtime.failing_tasks(MAX_LISTED + 1).await
    };
    let mut items = items.map_err(api_error)?;

    let mut warnings = Vec::new();
    if items.len() > MAX_LISTED {
        items.truncate(MAX_LISTED);
        warnings.push(format!("listing only {MAX_LISTED} of the tasks"));
    }

    let sharding = cluster.backend().sharding();
    if sharding.is_some_and(|sharding| sharding.pause_reason().is_some()) {
        warnings.push("timers, tasks and sagas are paused until `greenroom tasks resume`".into());
    }

    Ok(Json(Listing { items, warnings }))
}

pub(super) async fn control(
    State(cluster): State<Cluster>,
    Query(Command { id, action }): Query<Command>,
) -> ApiResult<()> {
    let runtime = runtime(&cluster).await?;
    let result = match action {
        Action::Retry => runtime.retry_task(&id).await,
        Action::Cancel => runtime.cancel_task(&id).await,
    };

    match result {
        Ok(true) => Ok(Json(())),
        Ok(false) => Err(ApiError::not_found(
            "the task is not pending; `greenroom history` shows how it has ended",
        )),
        Err(error) => Err(api_error(error)),
    }
}

pub(super) async fn pause(State(cluster): State<Cluster>) -> ApiResult<()> {
    let paused = cluster.pause_tasks().await;
    paused.map(Json).map_err(ApiError::unavailable)
}

pub(super) async fn resume(State(cluster): State<Cluster>) -> ApiResult<()> {
    let resumed = cluster.resume_tasks().await;
    resumed.map(Json).map_err(ApiError::unavailable)
}
