//! Inspects and repairs a durable entity. Every node can read the store and reach the shards, so
//! the endpoint need not host the entity or know its type.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_durable::CommandError;
use serde::Deserialize;

use super::cbor::record_to_json;
use super::error::{ApiError, ApiResult};
use super::parked::runtime;
use super::responses::{EntityDetails, EntityEvent, EntityHistory, unix_millis};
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

/// The entity to operate on. It is passed in the query, so that the audit log shows all of it.
#[derive(Deserialize)]
pub(super) struct Target {
    #[serde(rename = "type")]
    entity_type: String,
    key: String,
    #[serde(default)]
    force: bool,
}

pub(super) fn failed(error: CommandError) -> ApiError {
    match error {
        CommandError::Invalid(error) => ApiError::not_found(error),
        CommandError::Failed(cause) => ApiError::refused(cause),
        CommandError::Unknown(cause) => ApiError::unavailable(format!(
            "{cause}; the change may still take effect, so check with `greenroom entity show`"
        )),
        error => ApiError::unavailable(error),
    }
}

pub(super) async fn show(
    State(cluster): State<Cluster>,
    Query(target): Query<Target>,
) -> ApiResult<EntityDetails> {
    let runtime = runtime(&cluster).await?;
    let info = runtime.inspect_entity(&target.entity_type, &target.key, record_to_json);
    let mut info = info.await.map_err(failed)?;

    let waits = runtime.waits_of(&target.entity_type, &target.key);
    let waits = waits.await.map_err(failed)?;
    info.is_truncated |= waits.is_truncated;
    Ok(Json(EntityDetails {
        info,
        waits_for: waits.items,
    }))
}

pub(super) async fn rebuild(
    State(cluster): State<Cluster>,
    Query(target): Query<Target>,
) -> ApiResult<()> {
    let runtime = runtime(&cluster).await?;
    let rebuilt = runtime.rebuild_entity(&target.entity_type, &target.key);
    rebuilt.await.map(Json).map_err(failed)
}

pub(super) async fn delete(
    State(cluster): State<Cluster>,
    Query(target): Query<Target>,
) -> ApiResult<()> {
    let runtime = runtime(&cluster).await?;
    let deleted = runtime.delete_entity(&target.entity_type, &target.key, target.force);
    deleted.await.map(Json).map_err(failed)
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
    let last = runtime
        .last_event(&entity_type, &key)
        .await
        .map_err(failed)?;

    let after = match after {
        Some(after) => after,
        None => runtime
            .start_of_page(&entity_type, &key, last, PAGE_LEN as u64)
            .await
            .map_err(failed)?,
    };
    let events = runtime
        .encoded_history(&entity_type, &key, after, PAGE_LEN)
        .await
        .map_err(failed)?
        .into_iter()
        .map(|stored| EntityEvent {
            number: stored.number,
            time_ms: unix_millis(stored.time),
            event: record_to_json(&stored.event),
        })
        .collect();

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
