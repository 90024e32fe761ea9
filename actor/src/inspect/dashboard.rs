//! A read-only web page that shows a system (feature `axum`).

use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use serde::Serialize;

use super::token::AdminToken;
use crate::system::System;

/// The names of keyed actors come from clients. With Trusted Types, the browser refuses to parse
/// any text of the script as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; form-action 'none'; require-trusted-types-for 'script'";

#[derive(Serialize)]
struct ErrorBody {
    error: &'static str,
}

#[cfg(feature = "axum")]
impl System {
    /// Returns a router that serves a web page at `GET /dashboard`, and the page's files and data
    /// below that path. It can be merged into any router, or nested under any prefix.
    ///
    /// The page shows the supervision tree with each actor's queued messages, message rate and
    /// restarts, and highlights [cycles of asks](crate::Snapshot::ask_cycles). It changes nothing
    /// and loads nothing from other hosts. It shows the names and keys of actors only after `token`
    /// has been entered, and never if that is `None`. Until then, it shows each actor as its
    /// message type and its ID. Use HTTPS unless the network is trusted.
    ///
    /// A cluster has a `dashboard` method of its own, which adds its components.
    ///
    /// ```
    /// # use {axum::Router, greenroom::prelude::*};
    /// # fn routes(api: Router, system: &System) -> Result<Router, Failure> {
    /// let token = std::env::var("ADMIN_TOKEN")?.parse()?;
    /// Ok(api.nest("/admin", system.dashboard(Some(token)))) // Serves /admin/dashboard.
    /// # }
    /// ```
    pub fn dashboard(&self, token: Option<AdminToken>) -> Router {
        self.dashboard_with(token, get(async || Json(())), Router::new())
    }
}

impl System {
    /// Adds a cluster's `state`, and routes for the holder of the token.
    #[doc(hidden)]
    pub fn dashboard_with(
        &self,
        token: Option<AdminToken>,
        state: MethodRouter,
        private: Router,
    ) -> Router {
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

        let guard = from_fn(move |request, next| guard(token.clone(), request, next));
        let private = private.merge(self.routes_with_keys()).route_layer(guard);
        let data = self
            .routes()
            .route("/dashboard.js", script)
            .route("/dashboard.css", style)
            .route("/state", state)
            .nest("/v1", private);

        Router::new()
            .route("/dashboard", page)
            // The page's URLs are relative, so that they work under any prefix.
            .route(
                "/dashboard/",
                get(async || Redirect::temporary("../dashboard")),
            )
            .nest("/dashboard", data)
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

async fn guard(token: Option<AdminToken>, request: Request, next: Next) -> Response {
    let error = match token {
        Some(token) if token.is_in(request.headers()) => {
            let mut response = next.run(request).await;
            let no_store = HeaderValue::from_static("no-store");
            response.headers_mut().insert(CACHE_CONTROL, no_store);
            return response;
        }
        Some(_) => "the token is missing or wrong",
        None => {
            "this service has no admin token; set `admin.token_file` in a cluster, or pass one to \
             `System::dashboard`"
        }
    };

    let challenge = [(WWW_AUTHENTICATE, "Bearer")];
    let body = Json(ErrorBody { error });
    (StatusCode::UNAUTHORIZED, challenge, body).into_response()
}
