#!/usr/bin/env bash
# tracing-opentelemetry 0.34.0 documents the field `otel.name` as the way to give a span a name that
# is not static. It silently ignores a value that is recorded after the span has been entered, as by
# a handler that first decodes its message. It exports other fields that are recorded then.
# Seen: the span that is named before it is entered is exported as "checkout". The one that is named
# inside is exported as "command", with its attribute `variant` and without `otel.name`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"

[dependencies]
opentelemetry = { version = "=0.33.1", default-features = false, features = ["trace"] }
opentelemetry_sdk = { version = "=0.33.1", default-features = false, features = ["testing", "trace"] }
tracing = { version = "=0.1.44", default-features = false }
tracing-opentelemetry = { version = "=0.34.0", default-features = false }
tracing-subscriber = { version = "=0.3.23", default-features = false, features = ["registry"] }
END
cat >src/main.rs <<'END'
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
use tracing::field::Empty;
use tracing_subscriber::layer::SubscriberExt;

fn main() {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("finding"));
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    for is_entered in [false, true] {
        let span = tracing::info_span!("command", otel.name = Empty, variant = Empty);
        let _entered = is_entered.then(|| span.enter());
        span.record("otel.name", "checkout").record("variant", "Checkout");
    }
    let spans = exporter.get_finished_spans().unwrap();
    assert_eq!([&*spans[0].name, &*spans[1].name], ["checkout", "command"]);
    let has = |key: &str| spans[1].attributes.iter().any(|it| it.key.as_str() == key);
    assert!(has("variant") && !has("otel.name"));
}
END
cargo run --quiet
echo "confirmed"
