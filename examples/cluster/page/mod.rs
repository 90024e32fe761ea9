//! [`Page`]: what goes on, live, in a browser, and buttons to break it.

mod live;

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::Stream;
use futures::stream::unfold;
use greenroom_support::http::Client;
pub use live::{Live, NodeView};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use crate::trouble::{Kind, Trouble};

/// Where people look, and what they want.
pub struct Page {
    pub live: watch::Sender<Live>,
    wishes: mpsc::Receiver<(Trouble, bool)>,
}

/// What somebody wants to happen.
#[derive(Deserialize)]
struct Wish {
    trouble: Kind,
    /// The number of the node, from 1.
    node: Option<usize>,
    /// Whether it begins, or ends.
    begins: bool,
}

#[derive(Clone)]
struct Service {
    live: watch::Receiver<Live>,
    wishes: mpsc::Sender<(Trouble, bool)>,
    /// Who has it may break something.
    token: Option<Arc<str>>,
}

impl Page {
    /// Serves it on this machine alone. Without a token it is to be looked at only.
    pub async fn open(port: u16, token: Option<String>) -> Result<Self, Box<dyn Error>> {
        let listener = TcpListener::bind(("127.0.0.1", port)).await;
        let listener = listener.map_err(|why| format!("port {port}, which --port sets: {why}"))?;
        println!("the page is at http://{}", listener.local_addr()?);
        if token.is_none() {
            println!("with `--token WORD` it has buttons that break something");
        }
        let (live, seen) = watch::channel(Live::default());
        let (wish, wishes) = mpsc::channel(16);
        let service = Service {
            live: seen,
            wishes: wish,
            token: token.map(Arc::from),
        };
        let script = (
            [(header::CONTENT_TYPE, "text/javascript")],
            include_str!("uplot.js"),
        );
        let style = (
            [(header::CONTENT_TYPE, "text/css")],
            include_str!("uplot.css"),
        );
        let routes = Router::new()
            .route("/", get(async || Html(include_str!("index.html"))))
            .route("/uplot.js", get(async move || script))
            .route("/uplot.css", get(async move || style))
            .route("/live", get(live_events))
            .route("/actors/{node}", get(actors))
            .route("/targets", get(targets))
            .route("/troubles", post(disturb))
            .with_state(service);
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(Self { live, wishes })
    }

    /// What somebody wants to begin or to end.
    pub fn wish(&mut self) -> Option<(Trouble, bool)> {
        self.wishes.try_recv().ok()
    }
}

/// Each change of what is known, as an event.
async fn live_events(
    State(service): State<Service>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let events = unfold(service.live, async |mut live| {
        live.changed().await.ok()?;
        let event = Event::default().json_data(&*live.borrow_and_update());
        Some((Ok(event.unwrap_or_default()), live))
    });
    Sse::new(events).keep_alive(KeepAlive::default())
}

/// The actors of a node, as it shows them itself, but of many alike only some. Nothing, if it does
/// not answer: it may just have been killed, and that is no error here.
async fn actors(State(service): State<Service>, Path(node): Path<usize>) -> Json<Option<Value>> {
    let address = service
        .live
        .borrow()
        .nodes
        .get(node)
        .and_then(|it| Some(it.known.as_ref()?.http.clone()));
    let Some(address) = address.and_then(|it| it.parse().ok()) else {
        return Json(None);
    };
    let answer = Client::new(address).request("/actors?each=30", None).await;
    Json(answer.ok().map(|it| it.body))
}

/// Where the metrics of all nodes are, as `http_sd_configs` of Prometheus reads it.
async fn targets(State(service): State<Service>) -> Json<Value> {
    let live = service.live.borrow();
    let known = live.nodes.iter().filter_map(|it| it.known.as_ref());
    let targets: Vec<_> = known.map(|it| &it.http).collect();
    Json(json!([{ "targets": targets }]))
}

async fn disturb(
    State(service): State<Service>,
    headers: HeaderMap,
    Json(wish): Json<Wish>,
) -> impl IntoResponse {
    let told = headers.get("x-token").and_then(|it| it.to_str().ok());
    if service.token.is_none() || told != service.token.as_deref() {
        let why = "it was started without --token, or with another one";
        return (StatusCode::FORBIDDEN, why.to_owned());
    }
    let nodes = service.live.borrow().nodes.len();
    match Trouble::of(wish.trouble, wish.node, nodes) {
        Ok(trouble) => match service.wishes.try_send((trouble, wish.begins)) {
            Ok(()) => (StatusCode::OK, trouble.to_string()),
            Err(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "there is enough to do".to_owned(),
            ),
        },
        Err(why) => (StatusCode::BAD_REQUEST, why),
    }
}
