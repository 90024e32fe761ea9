//! The trace of one request through three nodes and a restart, as an OTLP collector receives it.

#![allow(
    clippy::unwrap_used,
    reason = "all functions are parts of the one test"
)]

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::routing::post;
use axum::{Json, Router};
use futures::future::join_all;
use greenroom::KeyedActors;
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaName, SagaSignal, Sagas, StepError};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};
use tracing::{Instrument as _, info_span};
use tracing_subscriber::layer::SubscriberExt as _;

use crate::shop::{Counter, CounterCalls as _, Deployment, VOTERS, counters, start_in, stop};

const PAID: SagaSignal<()> = SagaSignal::new("paid");
const MINUTE: Duration = Duration::from_secs(60);

struct Gateway(DurableEntities<Cart>);

#[actor(remote = "test/gateway@1")]
impl Gateway {
    #[message]
    async fn buy(&mut self) -> bool {
        self.0.get("ann").checkout().await.is_ok()
    }

    #[message]
    fn deliver(&mut self) -> ActorResult {
        Err(Failure::message("no van"))
    }
}

struct Cart;

#[entity(name = "carts", state = u8)]
impl Cart {
    #[message]
    fn checkout(&self, ctx: &mut EntityContext<Self>) {
        ctx.send::<Counter>("checkouts").add(1);
        ctx.start_saga(SagaName::<_>::new("orders"), "ann", &());
        let schedule = Schedule::after(2 * MINUTE).every(MINUTE);
        ctx.set_timer("reminder", schedule).remind();
        ctx.run_named("mail").confirm().then().confirmed();
    }

    #[task]
    async fn confirm(&self) -> Result<(), StepError> {
        Err(StepError::refused("no van"))
    }

    #[message]
    fn confirmed(&self, _outcome: greenroom::durable::TaskOutcome<()>) {}

    #[message]
    fn remind(&self) {}
}

/// Starts three nodes. The first one only sends requests, the second one has the gateways, and the
/// third one the carts and orders.
async fn start_nodes(
    deployment: &mut Deployment,
    epoch: Instant,
) -> (Vec<Cluster>, KeyedActors<u8, GatewayMsg>, Sagas<()>) {
    // Durable timers follow the wall clock.
    let builder = || System::builder("shop").wall_clock(move || UNIX_EPOCH + epoch.elapsed());
    let system = || builder().trace_messages().build();
    let nodes = join_all(VOTERS.map(|name| start_in(system(), deployment.builder(name)))).await;
    let carts = nodes[1].durable_client().await.unwrap();
    let gateway = move |_: &u8, _| Gateway(carts.clone());
    nodes[1].sharded_actors("gateways", gateway).await.unwrap();

    let is_first = Arc::new(Mutex::new(true));
    let ship = move |_| {
        let fails = std::mem::take(&mut *is_first.lock());
        async move {
            (!fails)
                .then_some(())
                .ok_or_else(|| StepError::unknown("no van"))
        }
    };

    let order = SagaDefinition::<()>::builder("order")
        .compensatable("reserve", [], async |_| Ok(()), async |_| Ok(()))
        .wait_for(PAID, ["reserve"], 60 * MINUTE)
        .retriable("ship", ["paid"], ship);
    nodes[2]
        .sagas("orders", order.build().unwrap())
        .await
        .unwrap();
    nodes[2].durable(|_| Cart).await.unwrap();

    let gateways = nodes[0].sharded_client("gateways").await.unwrap();
    let orders = nodes[0].saga_client("orders").await.unwrap();
    (nodes, gateways, orders)
}

async fn run_request() {
    let mut deployment = Deployment::default();
    let epoch = Instant::now();
    let (nodes, gateways, _) = start_nodes(&mut deployment, epoch).await;

    // The message waits on its node until the shard has an owner.
    let buy = async { gateways.get(&1).unwrap().buy().timeout(MINUTE).await };
    assert!(buy.instrument(info_span!("request")).await.unwrap());

    gateways.get(&1).unwrap().deliver().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    join_all(nodes.iter().map(stop)).await;

    let (nodes, _, orders) = start_nodes(&mut deployment, epoch).await;
    // Only now does the cart's message have a recipient.
    counters(&nodes[1]).await;
    let pay = orders.signal("ann", PAID, ());
    pay.instrument(info_span!("webhook")).await.unwrap();
    orders.result("ann").await.unwrap().unwrap();
    sleep(3 * MINUTE).await;
    join_all(nodes.iter().map(stop)).await;
}

/// Starts an OTLP/HTTP collector on `runtime`, and returns its URL and the spans that it receives.
fn collector(runtime: &Runtime) -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let url = format!("http://{}/v1/traces", listener.local_addr().unwrap());

    let spans = Arc::<Mutex<Vec<_>>>::default();
    let received = Arc::clone(&spans);
    let receive = async move |Json(batch): Json<Value>| {
        let batch = &batch["resourceSpans"][0]["scopeSpans"][0]["spans"];
        received
            .lock()
            .extend(batch.as_array().unwrap().iter().cloned());
        Json(json!({}))
    };

    let routes = Router::new().route("/v1/traces", post(receive));
    runtime.spawn(axum::serve(listener, routes).into_future());
    (url, spans)
}

fn describe(span: &Value, spans: &[Value]) -> String {
    let find = |id: &Value| spans.iter().find(|span| span["spanId"] == *id);
    let name = |span: &Value| span["name"].as_str().unwrap().to_owned();
    let mut text = name(span);
    if let Some(parent) = find(&span["parentSpanId"]) {
        assert_eq!(span["traceId"], parent["traceId"]);
        text += &format!(", child of {}", name(parent));
    }

    for link in span["links"].as_array().into_iter().flatten() {
        text += &format!(", linked to {}", name(find(&link["spanId"]).unwrap()));
    }

    match span["status"]["message"].as_str() {
        Some(error) if error.contains("no van") => text + ", failed",
        _ => text,
    }
}

#[test]
fn request_is_one_trace_across_nodes_and_a_restart() {
    let real_time = Runtime::new().unwrap();
    let (url, spans) = collector(&real_time);

    let exporter = SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpJson);
    let exporter = exporter.with_endpoint(url).build().unwrap();
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));

    // With only one dispatcher, `tracing` lets another test's thread disable a callsite for all.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));

    let mut runtime = Builder::new_current_thread();
    runtime
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run_request());

    provider.shutdown().unwrap();

    let spans = spans.lock();
    let lines = spans.iter().map(|span| describe(span, &spans));

    // A call can be resent and a timer ticks twice, but the runtime's own actors add nothing.
    let lines: std::collections::BTreeSet<_> = lines.collect();
    let expected = [
        "Buy, child of request",
        "Command, child of Buy",
        "Deliver, failed",
        "carts Checkout, child of Command",
        "carts Confirmed, child of carts Checkout",
        "carts Remind, linked to carts Checkout",
        "carts confirm, child of carts Checkout, failed",
        "counters Add, child of carts Checkout",
        "orders execute reserve, child of orders start",
        "orders execute ship, child of orders start, linked to webhook",
        "orders execute ship, child of orders start, linked to webhook, failed",
        "orders start, child of carts Checkout",
        "request",
        "webhook",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}
