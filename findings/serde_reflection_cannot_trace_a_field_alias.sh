#!/usr/bin/env bash
# serde-reflection 0.6.0 cannot trace a struct with `#[serde(alias)]` on a field, which is the usual
# way to rename a stored field. serde lists the alias among the fields, so the tracer expects one
# more value than the struct reads.
# Seen: `trace_simple_type` succeeds, and `registry` then fails with `UnknownFormatInContainer`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'EOF'
[package]
name = "finding"
edition = "2024"

[dependencies]
serde = { version = "=1.0.229", features = ["derive"] }
serde-reflection = { version = "=0.6.0", default-features = false }
EOF
cat >src/main.rs <<'EOF'
#![allow(dead_code)]

use serde::Deserialize;
use serde_reflection::{Error, Registry, Tracer, TracerConfig};

#[derive(Deserialize)]
struct Before {
    amount: u64,
}

#[derive(Deserialize)]
struct After {
    #[serde(alias = "amount")]
    cents: u64,
}

fn describe<T: Deserialize<'static>>() -> Result<Registry, Error> {
    let mut tracer = Tracer::new(TracerConfig::default());
    tracer.trace_simple_type::<T>().unwrap();
    tracer.registry()
}

fn main() {
    assert!(describe::<Before>().is_ok());
    assert_eq!(describe::<After>(), Err(Error::UnknownFormatInContainer("After".into())));
}
EOF
cargo run --quiet
echo "confirmed"
