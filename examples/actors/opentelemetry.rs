//! Exports an OpenTelemetry span per message, connected to the span that sent the message.
//!
//! ```sh
//! cargo run -p greenroom-examples --example opentelemetry
//! ```
//!
//! To send the spans to a collector such as Jaeger, set `OTEL_EXPORTER_OTLP_ENDPOINT`, for example
//! to `http://localhost:4318`. Otherwise the example runs its own collector and prints the spans
//! that it receives:
//!
//! ```text
//! /user/payments  Pay      linked to Buy
//! /user/shop      Buy      child of buyer
//! /user/stock     Reserve  child of Buy
//! ```
//!
//! An ask is a child of its caller's span, and a tell is linked to it. The payments actor runs on
//! another node, which needs nothing but the `opentelemetry` feature of Greenroom. Metrics need no
//! extra code: a collector can scrape the service's Prometheus endpoint, such as `/metrics` in the
//! `cluster` example.
//!
//! A copy needs `greenroom` with the features `opentelemetry` and `remote`, `tokio` with `macros`
//! and `rt-multi-thread`, `axum`, `opentelemetry`, `opentelemetry-otlp` with `http-json`,
//! `opentelemetry_sdk`, `serde_json`, `tracing`, `tracing-opentelemetry` and `tracing-subscriber`.

use std::collections::BTreeMap;
use std::env;

use axum::routing::post;
use axum::{Json, Router};
use greenroom::prelude::*;
use greenroom::remote::Node;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tracing::{Instrument as _, info_span};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

type BoxError = Box<dyn std::error::Error>;

struct Stock {
    available: u32,
}

#[actor]
impl Stock {
    #[message]
    fn reserve(&mut self, quantity: u32) -> Result<(), String> {
        self.available = self
            .available
            .checked_sub(quantity)
            .ok_or("insufficient stock")?;
        Ok(())
    }
}

#[derive(Default)]
struct Payments {
    total_cents: u32,
}

#[actor(remote = "shop/payments@1")]
impl Payments {
    #[message]
    fn pay(&mut self, cents: u32) {
        self.total_cents += cents;
    }
}

struct Shop {
    stock: ActorRef<StockMsg>,
    payments: ActorRef<PaymentsMsg>,
}

#[actor]
impl Shop {
    #[message]
    async fn buy(&mut self, quantity: u32) -> Result<(), String> {
        let reserved = self.stock.reserve(quantity).await;
        reserved.map_err(|error| error.to_string())??;

        let paid = self.payments.pay(quantity * 250).await;
        paid.map_err(|error| error.to_string())
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let mut exporter = SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpJson);

    // The exporter reads this variable itself.
    let mut received = None;
    if env::var_os("OTEL_EXPORTER_OTLP_ENDPOINT").is_none() {
        let (url, batches) = start_collector().await?;
        exporter = exporter.with_endpoint(url);
        received = Some(batches);
    }

    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter.build()?)
        .build();
    let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    tracing_subscriber::registry().with(spans).init();

    purchase().await?;

    // This blocks until the collector has received the spans.
    let flushing = provider.clone();
    spawn_blocking(move || flushing.force_flush()).await??;

    match &mut received {
        Some(received) => check(received)?,
        None => println!("exported the spans of one purchase to the collector"),
    }

    Ok(spawn_blocking(move || provider.shutdown()).await??)
}

/// Starts the shop and the bank, makes one purchase and stops them.
async fn purchase() -> Result<(), BoxError> {
    let system = System::builder("shop").trace_messages().build();
    let stock = system.spawn("stock", || Stock { available: 10 }).await?;

    let bank = System::builder("bank").trace_messages().build();
    let payments = bank.spawn("payments", Payments::default).await?;
    let bank_node = Node::builder("bank", "127.0.0.1:0").start(&bank).await?;
    bank_node.publish("payments", &payments);

    let shop_node = Node::builder("shop", "127.0.0.1:0").start(&system).await?;
    let payments: ActorRef<PaymentsMsg> = shop_node
        .connect(bank_node.address())
        .await?
        .lookup("payments")
        .await?;
    let factory = move || Shop {
        stock: stock.clone(),
        payments: payments.clone(),
    };
    let shop = system.spawn("shop", factory).await?;

    shop.buy(3).instrument(info_span!("buyer")).await??;

    system.shutdown().await?;
    bank.shutdown().await?;

    Ok(())
}

/// Starts a minimal OTLP/HTTP collector. Returns its URL and a channel of the batches it receives.
async fn start_collector() -> Result<(String, mpsc::UnboundedReceiver<Value>), BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("http://{}/v1/traces", listener.local_addr()?);

    let (sender, received) = mpsc::unbounded_channel();
    let handler = async move |Json(spans)| {
        // The receiver may have been dropped.
        let _ = sender.send(spans);
        Json(Value::Object(Default::default()))
    };
    let routes = Router::new().route("/v1/traces", post(handler));
    tokio::spawn(async move { axum::serve(listener, routes).await });

    Ok((address, received))
}

/// Prints each message span with the span that sent it, and checks that there are three.
fn check(received: &mut mpsc::UnboundedReceiver<Value>) -> Result<(), BoxError> {
    let mut spans = BTreeMap::new();
    while let Ok(batch) = received.try_recv() {
        let batch_spans = batch["resourceSpans"][0]["scopeSpans"][0]["spans"].clone();
        for span in batch_spans.as_array().into_iter().flatten() {
            spans.insert(span["spanId"].to_string(), span.clone());
        }
    }

    let attribute = |span: &Value, name: &str| {
        let attributes = span["attributes"].as_array()?;
        let found = attributes.iter().find(|entry| entry["key"] == name)?;
        Some(found["value"]["stringValue"].as_str()?.to_owned())
    };

    let mut lines = Vec::new();
    for span in spans.values() {
        let Some(actor) = attribute(span, "actor") else {
            continue;
        };

        let (relation, cause) = match spans.get(&span["parentSpanId"].to_string()) {
            Some(parent) => ("child of", Some(parent)),
            None => (
                "linked to",
                spans.get(&span["links"][0]["spanId"].to_string()),
            ),
        };
        let cause = cause.ok_or("a message span is not connected to its sender")?;

        let name = span["name"].as_str().unwrap_or_default();
        let cause_name = cause["name"].as_str().unwrap_or_default();
        lines.push(format!("{actor:14}  {name:7}  {relation} {cause_name}"));
    }

    lines.sort();
    println!("{}", lines.join("\n"));

    match lines.len() {
        3 => Ok(()),
        other => Err(format!("expected 3 message spans, got {other}").into()),
    }
}
