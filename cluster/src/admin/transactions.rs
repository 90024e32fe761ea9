//! Lists and resolves the in-doubt transactions of all participants.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use futures::future::join_all;
use greenroom::Failure;
use greenroom_protocols::two_phase::{Decision, DecisionLog, TransactionId};
use greenroom_resilience::logging;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::error::{ApiError, ApiResult};
use super::peers::Peers;
use super::responses::{InDoubtTransaction, Listing, MAX_LISTED};
use crate::cluster::Cluster;

const PEER_ROUTE: &str = "/peer/transactions";

/// How long to wait for the decision log. It outlasts an election.
const READ_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Serialize, Deserialize)]
pub(super) struct Resolution {
    id: String,
    decision: Decision,
    #[serde(default)]
    force: bool,
}

pub(super) fn parse_id(text: &str) -> Result<TransactionId, ApiError> {
    let parse = || {
        let mut parts = text.rsplitn(3, '/');
        Some(TransactionId {
            number: parts.next()?.parse().ok()?,
            epoch: parts.next()?.parse().ok()?,
            coordinator: parts.next()?.into(),
        })
    };

    parse().ok_or_else(|| {
        let message = format!("expected an ID like COORDINATOR/EPOCH/NUMBER, found {text:?}");
        ApiError::new(StatusCode::BAD_REQUEST, message)
    })
}

async fn recorded_decisions(
    cluster: &Cluster,
    ids: Vec<TransactionId>,
) -> Result<Vec<Option<Decision>>, String> {
    let read = async {
        let log = cluster.services().await?.decisions;
        let query = move |log: &DecisionLog| ids.iter().map(|id| log.decision(id)).collect();
        Ok::<_, Failure>(log.read(query).await?)
    };

    timeout(READ_TIMEOUT, read)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| format!("the decision log cannot be read: {error}"))
}

pub(super) async fn list(State(cluster): State<Cluster>) -> ApiResult<Listing<InDoubtTransaction>> {
    let peers = Peers::of(&cluster).await;
    let (nodes, warnings) = peers
        .query_all::<Listing<InDoubtTransaction>>(PEER_ROUTE)
        .await;
    let mut all = Listing::concat(nodes.into_values().map(Ok), warnings);

    if !all.items.is_empty() {
        let ids = all
            .items
            .iter()
            .map(|item| parse_id(&item.id))
            .collect::<Result<_, _>>()?;
        match recorded_decisions(&cluster, ids).await {
            Ok(decisions) => {
                for (item, decision) in all.items.iter_mut().zip(decisions) {
                    item.recorded = decision;
                }
            }
            Err(warning) => all.warnings.push(warning),
        }
    }

    Ok(Json(all))
}

pub(super) async fn list_local(
    State(cluster): State<Cluster>,
) -> Json<Listing<InDoubtTransaction>> {
    let node = cluster.node().name();
    let mut items = Vec::new();
    let mut warnings = Vec::new();

    let participants = cluster.registry().admin.participants.lock().clone();
    for (name, participant) in participants {
        let all = participant.list().await.unwrap_or_else(|error| {
            warnings.push(format!("participant {name:?} on {node} failed: {error}"));
            Vec::new()
        });

        for transaction in all {
            let others = transaction.other_participants.iter();
            items.push(InDoubtTransaction {
                id: transaction.id.to_string(),
                participant: name.clone(),
                node: node.to_owned(),
                age_seconds: transaction.age.as_secs(),
                other_participants: others.map(|other| (**other).to_owned()).collect(),
                locks: transaction.locks,
                recorded: None,
            });
        }
    }

    if items.len() > MAX_LISTED {
        warnings.push(format!("{node} lists {MAX_LISTED} of {}", items.len()));
        items.truncate(MAX_LISTED);
    }

    Json(Listing { items, warnings })
}

/// Applies a decision to all participants at which the transaction is in doubt, and lists them.
pub(super) async fn resolve(
    State(cluster): State<Cluster>,
    Query(request): Query<Resolution>,
) -> ApiResult<Listing<String>> {
    let id = parse_id(&request.id)?;
    let decision = request.decision;

    let recorded = recorded_decisions(&cluster, vec![id.clone()]).await;
    let unverified = match recorded.as_deref() {
        Ok([Some(recorded)]) if *recorded == decision => None,
        Ok([Some(recorded)]) => {
            return Err(ApiError::refused(format!(
                "the recorded decision for {id} is {recorded:?}, and any other would break \
                 atomicity; resolve it with that decision"
            )));
        }
        Ok(_) => Some("no decision is recorded".to_owned()),
        Err(error) => Some(error.clone()),
    };

    if let Some(reason) = unverified {
        if !request.force {
            return Err(ApiError::refused(format!(
                "cannot verify {decision:?} for {id}: {reason}; its coordinator or another \
                 participant may decide otherwise, which would break atomicity; make sure that \
                 none has or will, and repeat with `force`"
            )));
        }

        logging::warn!(
            transaction = %id,
            ?decision,
            reason,
            "forcing a heuristic decision"
        );
    }

    let peers = Peers::of(&cluster).await;
    let nodes: Vec<_> = peers.addresses.keys().cloned().collect();
    let peers = &peers;
    let request = &request;
    let calls = nodes.into_iter().map(|node| async move {
        let call = peers.call::<Listing<String>>(&node, Method::POST, PEER_ROUTE, request);
        call.await.map_err(|error| error.message)
    });

    let resolved = Listing::concat(join_all(calls).await, Vec::new());
    if resolved.items.is_empty() && resolved.warnings.is_empty() {
        let message = format!("{id} is not in doubt at any running participant");
        return Err(ApiError::not_found(message));
    }

    Ok(Json(resolved))
}

pub(super) async fn resolve_local(
    State(cluster): State<Cluster>,
    Json(request): Json<Resolution>,
) -> ApiResult<Listing<String>> {
    let id = parse_id(&request.id)?;
    let mut items = Vec::new();
    let mut warnings = Vec::new();

    let participants = cluster.registry().admin.participants.lock().clone();
    for (name, participant) in participants {
        let result = match participant.list().await {
            // A participant would record the decision even for a transaction that it does not know.
            Ok(all) if all.iter().all(|transaction| transaction.id != id) => continue,
            Ok(_) => participant.resolve(id.clone(), request.decision).await,
            Err(error) => Err(error),
        };

        match result {
            Ok(()) => items.push(name),
            Err(error) => warnings.push(format!("participant {name:?} failed: {error}")),
        }
    }

    Ok(Json(Listing { items, warnings }))
}
