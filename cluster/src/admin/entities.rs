//! Reads the history of a durable entity. Every node can read the store, so the endpoint need not
//! host the entity or know its type.

use axum::Json;
use axum::extract::{Query, State};
use greenroom_protocols::durable::CommandError;
use serde::Deserialize;

use super::cbor::record_to_json;
use super::error::{ApiError, ApiResult};
use super::parked::runtime;
use super::responses::{EntityEvent, EntityHistory, unix_millis};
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
    Ok(Json(EntityHistory { last, events }))
}
