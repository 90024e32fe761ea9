//! The web dashboard: streams the load and the faults to the browser and accepts fault requests. It
//! embeds the `Cluster::dashboard` of the selected node.
//!
//! Charts use a vendored copy of [uPlot](https://github.com/leeoniya/uPlot) 1.6, which redraws
//! hundreds of points twice a second, takes 50 kB and needs no build step.

mod access;
mod history;
mod state;

use std::error::Error;
use std::sync::Arc;

pub use access::Access;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::Stream;
use futures::stream::unfold;
pub use history::Sample;
use serde::Deserialize;
use serde_json::{Value, json};
pub use state::{DashboardState, NodeView};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::fault::{Fault, FaultAction, FaultKind};

/// A handle to the dashboard's HTTP server.
pub struct Dashboard {
    pub state: watch::Sender<DashboardState>,
    pub is_read_only: bool,
    fault_requests: mpsc::Receiver<(Fault, FaultAction)>,
}

/// The body of `POST /faults`.
#[derive(Deserialize)]
struct FaultRequest {
    fault: FaultKind,
    /// One-based number of the target node.
    node: Option<usize>,
    /// `true` injects the fault and `false` clears it.
    active: bool,
}

#[derive(Clone)]
struct AppState {
    state: watch::Receiver<DashboardState>,
    fault_requests: mpsc::Sender<(Fault, FaultAction)>,
    access: Arc<Access>,
}

impl Dashboard {
    /// Starts the server on `127.0.0.1:port`.
    pub async fn start(port: u16, access: Access) -> Result<Self, Box<dyn Error>> {
        let listener = TcpListener::bind(("127.0.0.1", port))
            .await
            .map_err(|error| {
                format!("failed to bind dashboard port {port} (see --port): {error}")
            })?;

        let link = access.link(listener.local_addr()?);
        println!("dashboard listening on {link}");
        let is_read_only = access.token().is_none();
        if is_read_only {
            println!("the dashboard is read-only, because --chaos or --script injects the faults");
        }

        let (state, state_rx) = watch::channel(DashboardState::default());
        let (request_tx, fault_requests) = mpsc::channel(16);
        let app = AppState {
            state: state_rx,
            fault_requests: request_tx,
            access: Arc::new(access),
        };

        let script = |text| get(async move || ([(header::CONTENT_TYPE, "text/javascript")], text));
        let style = (
            [(header::CONTENT_TYPE, "text/css")],
            concat!(
                include_str!("../../../actor/assets/dashboard.css"),
                include_str!("uplot.css")
            ),
        );

        let routes = Router::new()
            .route("/", get(async || Html(include_str!("index.html"))))
            .route("/uplot.js", script(include_str!("uplot.js")))
            .route("/overview.js", script(include_str!("overview.js")))
            .route("/style.css", get(async move || style))
            .route("/state", get(state_events))
            .route("/targets", get(targets))
            .route("/faults", post(set_fault))
            .with_state(app);
        tokio::spawn(async move { axum::serve(listener, routes).await });

        Ok(Self {
            state,
            is_read_only,
            fault_requests,
        })
    }

    /// Returns the next pending request, if any.
    pub fn try_recv_fault_request(&mut self) -> Option<(Fault, FaultAction)> {
        self.fault_requests.try_recv().ok()
    }
}

/// Streams each update of the dashboard state as a server-sent event.
async fn state_events(State(app): State<AppState>) -> Sse<impl Stream<Item = Result<Event, !>>> {
    let events = unfold(app.state, async |mut state| {
        state.changed().await.ok()?;
        let event = Event::default().json_data(&*state.borrow_and_update());
        Some((Ok(event.unwrap_or_default()), state))
    });
    Sse::new(events).keep_alive(KeepAlive::default())
}

/// Lists the nodes' metrics endpoints in the format of Prometheus's `http_sd_configs`.
async fn targets(State(app): State<AppState>) -> Json<Value> {
    let state = app.state.borrow();
    let targets: Vec<_> = state
        .nodes
        .iter()
        .filter_map(|view| view.status.as_ref())
        .map(|status| &status.http_address)
        .collect();
    Json(json!([{ "targets": targets }]))
}

async fn set_fault(
    State(app): State<AppState>,
    headers: HeaderMap,
    Json(request): Json<FaultRequest>,
) -> impl IntoResponse {
    let token = headers.get("x-token").and_then(|value| value.to_str().ok());
    if !app.access.allows(token) {
        let reason = "fault injection requires the token of the printed link, or of --token";
        return (StatusCode::FORBIDDEN, reason.to_owned());
    }

    let node_count = app.state.borrow().nodes.len();
    let fault = match Fault::new(request.fault, request.node, node_count) {
        Ok(fault) => fault,
        Err(error) => return (StatusCode::BAD_REQUEST, error),
    };
    let action = if request.active {
        FaultAction::Inject
    } else {
        FaultAction::Clear
    };

    match app.fault_requests.try_send((fault, action)) {
        Ok(()) => (StatusCode::OK, fault.to_string()),
        Err(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "too many pending fault requests; try again later".to_owned(),
        ),
    }
}
