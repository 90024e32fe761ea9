//! The server: all three protocols on one port, behind one admission pipeline.

use std::num::NonZeroU64;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::serve::ListenerExt;
use greenroom::resilience::http::{StatusClassifier, rejection_response};
use greenroom::resilience::{BulkheadConfig, ConfigError, Deadline, Pipeline};
use greenroom::{ShutdownPhase, System};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::service::Routes;

use crate::grpc::InventoryService;
use crate::grpc::proto::inventory_server::InventoryServer;
use crate::inventory::Inventory;
use crate::{graphql, rest};

/// The header in which a REST or GraphQL client sends its timeout, in milliseconds.
pub const TIMEOUT_HEADER: &str = "x-timeout-ms";

/// The timeout of a request that has none, or a longer one. To raise it, also raise the timeout of
/// each ask, which is 5 s by default.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a request body or gRPC message: twice that of a GraphQL introspection query.
pub const MAX_BODY_BYTES: usize = 4 * 1024;

/// Returns the pipeline that decides which requests are served. It has no queue, so a request above
/// the limit is refused immediately.
pub fn admission(max_concurrent: usize) -> Result<Pipeline, ConfigError> {
    Pipeline::builder("admission")
        .timeout(MAX_TIMEOUT)
        .bulkhead(BulkheadConfig::max_concurrent_calls(max_concurrent))
        .build()
}

pub fn routes(inventory: Inventory, admission: &Pipeline) -> Router {
    // An axum request cannot be cloned, so the layer must make only one attempt.
    let admit = admission
        .layer()
        .once()
        .classify(StatusClassifier)
        .on_rejection(rejection_response);
    let http = rest::routes(inventory.clone())
        .merge(graphql::routes(inventory.clone()))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(admit)
        .layer(from_fn(with_client_deadline));

    let service =
        InventoryServer::new(InventoryService(inventory)).max_decoding_message_size(MAX_BODY_BYTES);
    let grpc = Routes::new(service)
        .into_axum_router()
        // tonic's fallback would answer an unknown REST path with status 200.
        .reset_fallback()
        .layer(admission.grpc_server_layer());

    grpc.merge(http)
}

/// Handles `request` under the deadline in its timeout header, or at most [`MAX_TIMEOUT`]. The gRPC
/// layer does the same with `grpc-timeout`.
async fn with_client_deadline(request: Request, next: Next) -> Response {
    let Some(header) = request.headers().get(TIMEOUT_HEADER) else {
        return Deadline::after(MAX_TIMEOUT).scope(next.run(request)).await;
    };
    let Ok(millis) = header.to_str().unwrap_or_default().parse::<NonZeroU64>() else {
        let message = format!("{TIMEOUT_HEADER} must be a positive integer, such as 500");
        return (StatusCode::BAD_REQUEST, message).into_response();
    };

    let timeout = Duration::from_millis(millis.get()).min(MAX_TIMEOUT);
    Deadline::after(timeout).scope(next.run(request)).await
}

/// Serves `routes` until `system` shuts down. Running requests finish before the actors stop.
pub fn spawn(system: &System, listener: TcpListener, routes: Router) {
    // Nagle's algorithm would delay gRPC responses, which consist of several small frames.
    let listener = listener.tap_io(|stream| {
        let _ = stream.set_nodelay(true);
    });

    let (close, closing) = oneshot::channel::<()>();
    let server = axum::serve(listener, routes).with_graceful_shutdown(async {
        let _ = closing.await;
    });
    let server_task = tokio::spawn(server.into_future());

    system.on_shutdown(ShutdownPhase::Drain, "server", 2 * MAX_TIMEOUT, || async {
        drop(close);
        let _ = server_task.await;
    });
}
