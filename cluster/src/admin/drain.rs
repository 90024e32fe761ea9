//! Draining: moves the shards and leaderships of this node to other nodes.

use axum::Json;
use axum::extract::State;

use super::error::{ApiError, ApiResult};
use super::responses::{NodeStatus, Role};
use super::status::{Survey, status};
use crate::cluster::Cluster;

/// Starts to drain, unless no other node could take over. Responds with the prior status.
pub(super) async fn start(State(cluster): State<Cluster>) -> ApiResult<NodeStatus> {
    let Json(own) = status(State(cluster.clone())).await;
    if !own.is_draining {
        let survey = Survey::take(&cluster).await;
        let refuse = |what: String| {
            let node = &own.node;
            Err(ApiError::refused(format!("cannot drain {node}: {what}")))
        };

        let mut others = survey.nodes.values().filter(|node| node.node != own.node);
        if own.shards > 0 && !others.any(|other| other.accepts_shards) {
            return refuse("no other running node accepts shards; start or undrain one".to_owned());
        }

        for (name, log) in own.led_logs().filter(|(_, log)| log.is_embedded) {
            let can_lead = |other: &NodeStatus| {
                other.node != own.node
                    && !other.is_draining
                    && other.logs.contains_key(name)
                    && log.members.get(&other.node) == Some(&Role::Voter)
            };

            if !survey.nodes.values().any(can_lead) {
                return refuse(format!(
                    "no other voter can lead log {name:?}; start, undrain or add one"
                ));
            }
        }
    }

    set_draining(&cluster, true);
    Ok(Json(own))
}

pub(super) async fn undo(State(cluster): State<Cluster>) -> Json<NodeStatus> {
    set_draining(&cluster, false);
    status(State(cluster)).await
}

fn set_draining(cluster: &Cluster, is_draining: bool) {
    let health = &cluster.registry().health;
    if health.update(|it| std::mem::replace(&mut it.is_drained, is_draining)) != is_draining {
        let node = cluster.node().name();
        tracing::info!(node, is_draining, "drain state changed");
    }
}
