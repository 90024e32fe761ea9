//! Messages as spans of OpenTelemetry: which one has caused which, from actor to actor.
//!
//! ```sh
//! cargo run --example opentelemetry
//! ```
//!
//! It sends them to a collector at `localhost:4318`, as Jaeger has one, or to where
//! `OTEL_EXPORTER_OTLP_ENDPOINT` says. With `--headless` it is the collector itself, and prints
//! what came:
//!
//! ```text
//! /user/shop   Buy    from buyer
//! /user/stock  Take   from Buy
//! /user/till   Pay    from Buy
//! ```
//!
//! Each message has a span of its own, with a link to the one that it was sent in: one that lay
//! inside of that would nest without end where actors answer each other for hours. The till is at
//! another node, and its span knows its cause too: see `traced`. Metrics need no
//! code: a collector reads what a service shows to Prometheus, as `cluster` does at `/metrics`.

use std::collections::{BTreeMap, HashMap};
use std::env;

use axum::routing::post;
use axum::{Json, Router};
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{TraceContextExt as _, TracerProvider as _};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tracing::{Instrument as _, Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

type BoxError = Box<dyn std::error::Error>;

struct Stock(u32);

#[actor]
impl Stock {
    #[message]
    fn reserve(&mut self, quantity: u32) -> Result<(), String> {
        self.0 = self.0.checked_sub(quantity).ok_or("there is not so much")?;
        Ok(())
    }
}

#[derive(Default)]
struct Payments(u32);

#[actor(remote = "shop/till@1")]
impl Payments {
    #[message]
    fn pay(&mut self, cents: u32) {
        self.0 += cents;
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
    let is_headless = env::args().any(|argument| argument == "--headless");
    let exporter = SpanExporter::builder().with_http();
    let exporter = exporter.with_protocol(Protocol::HttpJson);
    let (exporter, received) = match is_headless {
        true => {
            let (address, received) = collector().await?;
            (exporter.with_endpoint(address), Some(received))
        }
        false => (exporter, None),
    };
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter.build()?)
        .build();
    let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    tracing_subscriber::registry().with(spans).init();

    let system = System::new("shop");
    let stock = system.spawn("stock", || Stock(10)).trace_messages().await?;
    let bank = System::new("bank");
    let payments = bank
        .spawn("till", Payments::default)
        .trace_messages()
        .await?;
    let bank_node = traced_node("bank").start(&bank).await?;
    bank_node.publish("till", &payments);
    let shop_node = traced_node("shop").start(&system).await?;
    let payments: ActorRef<PaymentsMsg> = shop_node
        .connect(bank_node.address())
        .await?
        .lookup("till")
        .await?;
    let shop = move || Shop {
        stock: stock.clone(),
        payments: payments.clone(),
    };
    let shop = system.spawn("shop", shop).trace_messages().await?;
    shop.buy(3).instrument(info_span!("buyer")).await??;
    system.shutdown().await?;
    bank.shutdown().await?;
    // Sends what is left, and waits for the collector.
    spawn_blocking(move || provider.shutdown()).await??;

    if let Some(received) = received {
        return check(received);
    }
    println!("a collector has the spans of one purchase");
    Ok(())
}

/// A node that tells others in which span a message is sent, and hears that from them.
fn traced_node(name: &str) -> NodeBuilder {
    const PARENT: &str = "traceparent";
    let inject = |span: &Span| {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
        headers.remove(PARENT)
    };
    let extract = |span: &Span, parent: &str| {
        let headers = HashMap::from([(PARENT.to_owned(), parent.to_owned())]);
        let sender_context = TraceContextPropagator::new().extract(&headers);
        span.add_link(sender_context.span().span_context().clone());
    };
    Node::builder(name, "127.0.0.1:0").trace_propagation(inject, extract)
}

/// Takes spans as a collector does; says where.
async fn collector() -> Result<(String, mpsc::UnboundedReceiver<Value>), BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("http://{}/v1/traces", listener.local_addr()?);
    let (sender, received) = mpsc::unbounded_channel();
    let handler = async move |Json(spans)| {
        // Nobody may wait for them any more.
        let _ = sender.send(spans);
        Json(Value::Object(Default::default()))
    };
    let routes = Router::new().route("/v1/traces", post(handler));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    Ok((address, received))
}

/// Prints each message, and what has caused it.
fn check(mut received: mpsc::UnboundedReceiver<Value>) -> Result<(), BoxError> {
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
        let cause = spans.get(&span["links"][0]["spanId"].to_string());
        let cause = cause.ok_or("a message has no cause")?;
        let cause =
            attribute(cause, "variant").or_else(|| Some(cause["name"].as_str()?.to_owned()));
        let (variant, cause) = (attribute(span, "variant"), cause.unwrap_or_default());
        lines.push(format!(
            "{actor:11}  {:5}  from {cause}",
            variant.unwrap_or_default()
        ));
    }
    lines.sort();
    println!("{}", lines.join("\n"));
    match lines.len() {
        3 => Ok(()),
        other => Err(format!("there were three messages, and {other} came").into()),
    }
}
