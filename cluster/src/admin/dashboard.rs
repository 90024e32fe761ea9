//! The cluster's part of the dashboard.

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use futures::future::join;
use greenroom_durable::inspect::ClusterInfo;
use serde_json::{Value, json};

use super::routes;
use crate::cluster::Cluster;
use crate::components::ClusterExt;

#[cfg(feature = "axum")]
impl Cluster {
    /// Returns a router that serves a web page at `GET /dashboard`, and the page's files and data
    /// below that path. It can be merged into any router, or nested under any prefix.
    ///
    /// Like the [dashboard of a system](greenroom::System::dashboard), it shows this node's actors.
    /// It adds this node's view of the members, readiness, logs, shards, singletons, sagas,
    /// transactions, durable entities, projections and circuit breakers, including components that
    /// start later. It changes nothing.
    ///
    /// After the token from `admin.token_file` or `admin.token` has been entered, it also shows the
    /// names of actors, the keys of entities and why the node is not ready. For the whole cluster,
    /// it then shows the unfinished sagas and their timelines, the history of an entity, tasks,
    /// parked messages and the errors of projections. That needs no `admin.listen`. Use HTTPS
    /// unless the network is trusted.
    ///
    /// ```
    /// # fn routes(api: axum::Router, cluster: &greenroom::cluster::Cluster) -> axum::Router {
    /// api.nest("/admin", cluster.dashboard()) // Serves /admin/dashboard.
    /// # }
    /// ```
    pub fn dashboard(&self) -> Router {
        let token = self.registry().admin.token.get().cloned();
        let state = get(public_state).with_state(self.clone());
        let private = routes::queries().route("/state", get(private_state));
        let private = private.with_state(self.clone());
        self.system().dashboard_with(token, state, private)
    }
}

async fn public_state(State(cluster): State<Cluster>) -> Json<Value> {
    let (is_ready, info) = join(cluster.probe(), cluster.inspect()).await;
    state(&cluster, is_ready, &info.redacted()).into()
}

/// Adds the reasons for unreadiness, and the IDs of stuck sagas.
async fn private_state(State(cluster): State<Cluster>) -> Json<Value> {
    let (readiness, info) = join(cluster.readiness(), cluster.inspect()).await;

    let mut state = state(&cluster, readiness.is_ok(), &info);
    if let Err(error) = readiness {
        state["not_ready"] = error.reasons.into();
    }
    state.into()
}

fn state(cluster: &Cluster, is_ready: bool, info: &ClusterInfo) -> Value {
    json!({
        "name": cluster.0.config.cluster_name,
        "node": cluster.node().name(),
        "is_ready": is_ready,
        "cluster": info,
    })
}
