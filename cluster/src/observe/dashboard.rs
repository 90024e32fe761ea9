//! A read-only web page with a node's view of the cluster (feature `axum`).

use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::Redirect;
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use futures::future::join;
use serde_json::{Value, json};

use crate::cluster::Cluster;

/// Names such as entity keys come from clients. With Trusted Types, the browser refuses to parse
/// any text of the script as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; require-trusted-types-for 'script'";

impl Cluster {
    /// Returns a router that serves a web page at `GET /dashboard`, and the page's files and data
    /// below that path. It can be merged into any router, or nested under any prefix.
    ///
    /// The page shows this node's view of the members, readiness, logs, shards, singletons, sagas,
    /// transactions, durable entities, circuit breakers and actors, including components that start
    /// later. It changes nothing and loads nothing from other hosts. It has no authentication and
    /// reveals entity keys, so expose it only to trusted clients.
    ///
    /// ```
    /// # fn routes(api: axum::Router, cluster: &greenroom::cluster::Cluster) -> axum::Router {
    /// api.nest("/admin", cluster.dashboard()) // Serves /admin/dashboard.
    /// # }
    /// ```
    pub fn dashboard(&self) -> Router {
        let page = file(
            "text/html; charset=utf-8",
            include_str!("../../assets/dashboard.html"),
        );
        let script = file(
            "text/javascript; charset=utf-8",
            include_str!("../../assets/dashboard.js"),
        );
        let style = file(
            "text/css; charset=utf-8",
            include_str!("../../assets/dashboard.css"),
        );
        let files = Router::new()
            .route("/dashboard.js", script)
            .route("/dashboard.css", style)
            .route("/state", get(state).with_state(self.clone()));
        Router::new()
            .route("/dashboard", page)
            // The page's URLs are relative, so that they work under any prefix.
            .route(
                "/dashboard/",
                get(async || Redirect::temporary("../dashboard")),
            )
            .nest("/dashboard", files.merge(self.system().routes()))
    }
}

fn file(content_type: &'static str, body: &'static str) -> MethodRouter {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-cache"),
    ];
    get(async move || (headers, body))
}

async fn state(State(cluster): State<Cluster>) -> Json<Value> {
    let (readiness, info) = join(cluster.readiness(), cluster.inspect()).await;
    Json(json!({
        "name": cluster.0.config.cluster_name,
        "node": cluster.node().name(),
        "not_ready": readiness.err().map(|error| error.reasons).unwrap_or_default(),
        "cluster": info,
    }))
}
