//! Reads the history of a durable entity, and the failing tasks. Every node can read the store, so
//! the endpoint need not host the entity or know its type.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_protocols::durable::{CommandError, TaskInfo};
use serde::Deserialize;

use super::cbor::record_to_json;
use super::error::{ApiError, ApiResult};
use super::parked::runtime;
use super::responses::{EntityEvent, EntityHistory, Listing, MAX_LISTED, unix_millis};
use crate::cluster::Cluster;

/// The most events in one response, each of which can have the size of a commit.
const PAGE_LEN: usize = 50;

#[derive(Deserialize)]
pub(super) struct Options {
    #[serde(rename = "type")]
    entity_type: String,
    key: String,
    after: Option<u64>,
}

pub(super) async fn history(
    State(cluster): State<Cluster>,
    Query(Options {
        entity_type,
        key,
        after,
    }): Query<Options>,
) -> ApiResult<EntityHistory> {
    let runtime = runtime(&cluster).await?;
    let failed = |error| match error {
        CommandError::Invalid(error) => ApiError::not_found(error),
        error => ApiError::unavailable(error),
    };
    let last = runtime
        .last_event(&entity_type, &key)
        .await
        .map_err(failed)?;
    let after = after.unwrap_or_else(|| last.saturating_sub(PAGE_LEN as u64));
    let events = runtime.encoded_history(&entity_type, &key, after, PAGE_LEN);
    let events = events
        .await
        .map_err(failed)?
        .into_iter()
        .map(|it| EntityEvent {
            number: it.number,
            time_ms: unix_millis(it.time),
            event: record_to_json(&it.event),
        });
    let events = events.collect();
    let tasks = runtime
        .tasks_of(&entity_type, &key, PAGE_LEN)
        .await
        .map_err(failed)?;
    Ok(Json(EntityHistory {
        last,
        events,
        tasks,
    }))
}

pub(super) async fn failing_tasks(State(cluster): State<Cluster>) -> ApiResult<Listing<TaskInfo>> {
    // The extra one shows whether the listing is complete.
    let items = runtime(&cluster).await?.failing_tasks(MAX_LISTED + 1).await;
    let mut items = items.map_err(ApiError::unavailable)?;
    let warning = (items.len() > MAX_LISTED)
        .then(|| format!("listing only {MAX_LISTED} of the failing tasks"));
    items.truncate(MAX_LISTED);
    Ok(Json(Listing {
        items,
        warnings: Vec::from_iter(warning),
    }))
}
