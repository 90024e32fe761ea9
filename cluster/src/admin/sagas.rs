//! Lists and controls sagas, through any node that has started them.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Method;
use futures::future::join_all;
use greenroom_protocols::saga::{AnySagas, SagaError, SagaOutcome};
use serde::{Deserialize, Serialize};

use super::error::{ApiError, ApiResult};
use super::peers::Peers;
use super::responses::{Listing, MAX_LISTED, UnfinishedSaga};
use crate::cluster::Cluster;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Resume,
    Cancel,
    /// Finishes the saga as completed, without running anything.
    Completed,
    /// Finishes the saga as compensated, without running anything.
    Compensated,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Command {
    id: String,
    action: Action,
}

/// Maps each saga name to one node that has started it. Also returns the errors of other nodes.
async fn hosts(peers: &Peers<'_>) -> (BTreeMap<String, String>, Vec<String>) {
    let (nodes, warnings) = peers.query_all::<Vec<String>>("/peer/sagas").await;
    let mut hosts = BTreeMap::new();
    for (node, names) in nodes {
        hosts.extend(names.into_iter().map(|name| (name, node.clone())));
    }
    (hosts, warnings)
}

fn local(cluster: &Cluster, name: &str) -> Result<AnySagas, ApiError> {
    let sagas = cluster.all_sagas().remove(name);
    sagas.ok_or_else(|| ApiError::unavailable("the node has restarted; repeat the request"))
}

pub(super) async fn names_local(State(cluster): State<Cluster>) -> Json<Vec<String>> {
    Json(cluster.all_sagas().into_keys().collect())
}

pub(super) async fn list(State(cluster): State<Cluster>) -> Json<Listing<UnfinishedSaga>> {
    let peers = &Peers::of(&cluster).await;
    let (hosts, warnings) = hosts(peers).await;
    let listings = hosts.into_iter().map(|(name, node)| async move {
        let uri = format!("/peer/sagas/{name}");
        let listing = peers
            .call::<Listing<_>>(&node, Method::GET, &uri, &())
            .await;
        listing.map_err(|error| format!("cannot list the sagas {name:?}: {}", error.1))
    });
    Json(Listing::concat(join_all(listings).await, warnings))
}

pub(super) async fn list_local(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
) -> ApiResult<Listing<UnfinishedSaga>> {
    let sagas = local(&cluster, &name)?;
    let all = sagas.in_flight().await;
    let (mut all, mut warnings) = (all.map_err(ApiError::unavailable)?, Vec::new());
    // Those that need an operator come first, so that the limit does not hide them.
    all.sort_by_key(|saga| saga.failed_compensations.is_empty() && saga.suspended.is_none());
    let waiting = sagas.waiting("", (MAX_LISTED + 1).saturating_sub(all.len()));
    all.extend(waiting.await.map_err(ApiError::unavailable)?);
    if all.len() > MAX_LISTED {
        warnings.push(format!("listing only {MAX_LISTED} of the sagas {name:?}"));
    }
    let items = all.into_iter().take(MAX_LISTED).map(|saga| UnfinishedSaga {
        name: name.clone(),
        id: saga.id,
        failed_compensations: saga.failed_compensations,
        suspended: saga.suspended,
        waiting: saga.waiting,
        failing: saga.failing,
    });
    let items = items.collect();
    Ok(Json(Listing { items, warnings }))
}

pub(super) async fn control(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Query(command): Query<Command>,
) -> ApiResult<()> {
    let peers = Peers::of(&cluster).await;
    let Some(node) = hosts(&peers).await.0.remove(&name) else {
        let message = format!("no running node has started sagas named {name:?}");
        return Err(ApiError::not_found(message));
    };
    let uri = format!("/peer/sagas/{name}");
    let result = peers.call(&node, Method::POST, &uri, &command).await;
    result.map(Json)
}

pub(super) async fn control_local(
    State(cluster): State<Cluster>,
    Path(name): Path<String>,
    Json(Command { id, action }): Json<Command>,
) -> ApiResult<()> {
    let sagas = local(&cluster, &name)?;
    let result = match action {
        Action::Resume => sagas.resume(&id).await,
        Action::Cancel => sagas.cancel(&id).await,
        Action::Completed => sagas.force_finish(&id, SagaOutcome::Completed).await,
        Action::Compensated => sagas.force_finish(&id, SagaOutcome::Compensated).await,
    };
    match result {
        Ok(true) => Ok(Json(())),
        Ok(false) => Err(ApiError::not_found(format!(
            "saga {id:?} of {name:?} does not exist, has finished, or can no longer be cancelled"
        ))),
        Err(error @ SagaError::Suspended { .. }) => Err(ApiError::refused(error)),
        Err(error) => Err(ApiError::unavailable(error)),
    }
}
