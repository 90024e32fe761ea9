//! The HTTP routes that need no token (feature `axum`).
//!
//! # Design
//!
//! Anyone who reaches the port can call them, and an error can quote a message, a key or an
//! address. So a probe gets a fixed text, and its reason goes to the log.

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use futures::FutureExt;
use greenroom_resilience::logging;

use crate::cluster::Cluster;
use crate::components::ClusterExt;

const OK: (StatusCode, &str) = (StatusCode::OK, "ok\n");
const UNHEALTHY: (StatusCode, &str) = (
    StatusCode::SERVICE_UNAVAILABLE,
    "unhealthy; the node's log has the reason\n",
);
const NOT_READY: (StatusCode, &str) = (
    StatusCode::SERVICE_UNAVAILABLE,
    "not ready; the node's log has the reason\n",
);

#[cfg(feature = "axum")]
impl Cluster {
    /// Returns a router with the [health probes](Self::health_routes) and the routes below. They
    /// have no authentication. Like the metrics, they show the names of nodes and components, but
    /// no errors, payloads, keys, IDs of sagas or names of actors. They also cover components that
    /// start later.
    ///
    /// | Route | Response |
    /// | --- | --- |
    /// | `GET /cluster` | This node's view of the members and components, as JSON |
    /// | `GET /actors` | The supervision tree and dead letter counts, as JSON |
    pub fn routes(&self) -> Router {
        let cluster = self.clone();
        let inspect = async move || Json(cluster.inspect().await.redacted());
        self.health_routes()
            .merge(self.system().routes())
            .route("/cluster", get(inspect))
    }

    /// Returns a router with only the health probes.
    ///
    /// | Route | Response |
    /// | --- | --- |
    /// | `GET /healthz` | 200, or 503 after a fatal error or once the system has stopped |
    /// | `GET /readyz` | 200 if [ready](Self::readiness), or else 503 |
    ///
    /// The bodies are fixed texts. The node logs the reasons when a probe finds that they have
    /// changed, and `greenroom status` shows them. `/healthz` does not depend on other nodes,
    /// because a restart would not restore a quorum.
    ///
    /// ```
    /// # fn routes(api: axum::Router, cluster: &greenroom::cluster::Cluster) -> axum::Router {
    /// api.merge(cluster.health_routes())
    /// # }
    /// ```
    pub fn health_routes(&self) -> Router {
        let cluster = self.clone();
        let healthz = async move || if cluster.is_live() { OK } else { UNHEALTHY };

        let cluster = self.clone();
        let readyz = async move || if cluster.probe().await { OK } else { NOT_READY };

        Router::new()
            .route("/healthz", get(healthz))
            .route("/readyz", get(readyz))
    }

    /// The system itself logs a fatal error and its shutdown.
    fn is_live(&self) -> bool {
        let has_failed = self.system().failed().now_or_never().is_some();
        let has_stopped = self.system().terminated().now_or_never().is_some();
        !has_failed && !has_stopped
    }

    /// Returns whether the node is ready, for a caller who must not see why. Logs the reasons if
    /// they have changed.
    pub(crate) async fn probe(&self) -> bool {
        let readiness = self.readiness().await;
        let is_ready = readiness.is_ok();
        let reasons = readiness.map_or_else(|error| error.reasons.join("; "), |()| String::new());

        let mut logged = self.0.logged_unreadiness.lock();
        if words(&logged).ne(words(&reasons)) {
            let node = self.node().name();
            if is_ready {
                logging::info!(node, "the node is ready");
            } else {
                logging::warn!(node, reasons, "the node is not ready");
            }

            *logged = reasons;
        }

        is_ready
    }
}

/// Returns the words of `reasons` without the numbers, because an age differs in each probe.
fn words(reasons: &str) -> impl Iterator<Item = &str> {
    reasons
        .split(|character: char| !character.is_alphanumeric())
        .filter(|word| word.starts_with(char::is_alphabetic))
}
