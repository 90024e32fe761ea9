//! The cluster's part of the dashboard.

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use futures::future::join;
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
    /// keys of entities, and for the whole cluster: the unfinished sagas and their timelines, the
    /// history of an entity, tasks, parked messages and the errors of projections. That needs no
    /// `admin.listen`. Use HTTPS unless the network is trusted.
    ///
    /// ```
    /// # fn routes(api: axum::Router, cluster: &greenroom::cluster::Cluster) -> axum::Router {
    /// api.nest("/admin", cluster.dashboard()) // Serves /admin/dashboard.
    /// # }
    /// ```
    pub fn dashboard(&self) -> Router {
        let token = self.registry().admin.token.get().cloned();
        let state = get(state).with_state(self.clone());
        let queries = routes::queries().with_state(self.clone());
        self.system().dashboard_with(token, state, queries)
    }
}

async fn state(State(cluster): State<Cluster>) -> Json<Value> {
    let (readiness, info) = join(cluster.readiness(), cluster.inspect()).await;
    Json(json!({
        "name": cluster.0.config.cluster_name,
        "node": cluster.node().name(),
        "not_ready": readiness.err().map(|error| error.reasons).unwrap_or_default(),
        "cluster": info.redacted(),
    }))
}
