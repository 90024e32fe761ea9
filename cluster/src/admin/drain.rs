//! Draining: moves the shards and leaderships of this node to other nodes.

use axum::Json;
use axum::extract::State;
use greenroom_resilience::logging;

use super::error::{ApiError, ApiResult};
use super::responses::{NodeStatus, Role};
use super::status::{Survey, status};
use crate::cluster::Cluster;

/// Starts to drain, unless no other node could take over. Responds with the prior status.
pub(super) async fn start(State(cluster): State<Cluster>) -> ApiResult<NodeStatus> {
    let Json(own) = status(State(cluster.clone())).await;
    if !own.is_draining {
        check_successors(&own, &Survey::take(&cluster).await)?;
    }

    set_draining(&cluster, true);
    Ok(Json(own))
}

/// Fails unless other nodes can take over the shards and leaderships of `own`.
fn check_successors(own: &NodeStatus, survey: &Survey<'_>) -> Result<(), ApiError> {
    let refuse = |what: &str| {
        let node = &own.node;
        Err(ApiError::refused(format!("cannot drain {node}: {what}")))
    };
    let others = || survey.nodes.values().filter(|other| other.node != own.node);

    if own.shards > 0 && !others().any(|other| other.accepts_shards) {
        return refuse("no other running node accepts shards; start or undrain one");
    }

    for (name, log) in own.led_logs().filter(|(_, log)| log.is_embedded) {
        let can_lead = |other: &NodeStatus| {
            !other.is_draining
                && other.logs.contains_key(name)
                && log.members.get(&other.node) == Some(&Role::Voter)
        };
        if !others().any(can_lead) {
            return refuse(&format!(
                "no other voter can lead log {name:?}; start, undrain or add one"
            ));
        }
    }

    Ok(())
}

pub(super) async fn undo(State(cluster): State<Cluster>) -> Json<NodeStatus> {
    set_draining(&cluster, false);
    status(State(cluster)).await
}

fn set_draining(cluster: &Cluster, is_draining: bool) {
    let health = &cluster.registry().health;
    let was_draining = health.update(|state| std::mem::replace(&mut state.is_drained, is_draining));
    if was_draining != is_draining {
        let node = cluster.node().name();
        logging::info!(node, is_draining, "drain state changed");
    }
}
