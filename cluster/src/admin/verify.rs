//! Verifies the files of this node's replicas. That can take longer than a request may.

use axum::Json;
use axum::extract::State;

use super::responses::LogVerification;
use crate::cluster::Cluster;

/// Starts a verification, unless one is running.
pub(super) async fn start(State(cluster): State<Cluster>) -> Json<Vec<LogVerification>> {
    spawn(&cluster);
    results(State(cluster)).await
}

pub(super) fn spawn(cluster: &Cluster) {
    let admin = &cluster.registry().admin;
    let replicas = admin.replicas.lock().clone();

    let mut verified = admin.verified.lock();
    // A log without a result is still being verified.
    if verified.values().any(Option::is_none) {
        return;
    }

    *verified = replicas.keys().map(|log| (log.clone(), None)).collect();

    let cluster = cluster.clone();
    tokio::spawn(async move {
        for (log, replica) in replicas {
            let result = Some(replica.verify().await);
            cluster.registry().admin.verified.lock().insert(log, result);
        }
    });
}

pub(super) async fn results(State(cluster): State<Cluster>) -> Json<Vec<LogVerification>> {
    let verified = cluster.registry().admin.verified.lock().clone();
    let logs = verified.into_iter().map(|(log, result)| LogVerification {
        node: cluster.node().name().to_owned(),
        log,
        bytes: result.clone().and_then(Result::ok),
        error: result.and_then(|result| Some(result.err()?.to_string())),
    });
    Json(logs.collect())
}
