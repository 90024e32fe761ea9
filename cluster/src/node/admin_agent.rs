//! [`Agent`]: the actor through which other nodes call the admin routes of this one.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use greenroom::Failure;
use greenroom::prelude::*;
use tokio::time::timeout;
use tower::Service;

/// How long a node has to make a change, which may involve a query of all nodes.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest response, which must fit into a remote message.
const MAX_RESPONSE_SIZE: usize = 3 << 20;

/// The status code and the body of a response, or the reason why there is none.
type PeerResponse = Result<(u16, Bytes), String>;

/// Serves the requests of other nodes.
pub(crate) struct Agent {
    pub(crate) routes: Router,
    pub(crate) time_limit: Duration,
}

#[actor(pub(crate), untraced, remote = "greenroom/admin@1")]
impl Agent {
    #[message]
    fn request(
        &mut self,
        method: String,
        uri: String,
        body: Bytes,
        reply: Reply<PeerResponse>,
        ctx: &mut Context<Self>,
    ) {
        let mut routes = self.routes.clone();
        let time_limit = self.time_limit;
        let request = Request::builder()
            .method(method.as_str())
            .uri(uri)
            .header(CONTENT_TYPE, "application/json");
        let respond = async move {
            let Ok(response) = routes.call(request.body(Body::from(body))?).await;
            let status = response.status().as_u16();
            let body = to_bytes(response.into_body(), MAX_RESPONSE_SIZE).await?;
            Ok((status, body))
        };

        // If there are too many tasks, the request is dropped, and fails at its sender.
        let _ = ctx.spawn_task(async move {
            let response: Result<_, Failure> = timeout(time_limit, respond)
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()));
            reply.send(response.map_err(|error| error.to_string()));
        });
    }
}
