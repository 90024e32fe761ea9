#!/usr/bin/env bash
# cbor4ii 1.2.5 and minicbor-serde 0.7.2 encode serde's unit as an empty array. A JSON null in a
# serde_json::Value therefore comes back as [], without an error.
# Seen with both: {"coupon":null} reads back as {"coupon":[]}.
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
cbor4ii = { version = "=1.2.5", features = ["serde1", "use_std"] }
minicbor-serde = { version = "=0.7.2", features = ["std"] }
serde_json = "=1.0.157"
EOF
cat >src/main.rs <<'EOF'
use serde_json::{Value, json};

fn main() {
    let (written, seen) = (json!({"coupon": null}), json!({"coupon": []}));
    let bytes = cbor4ii::serde::to_vec(Vec::new(), &written).unwrap();
    assert_eq!(cbor4ii::serde::from_slice::<Value>(&bytes).unwrap(), seen);
    let bytes = minicbor_serde::to_vec(&written).unwrap();
    assert_eq!(minicbor_serde::from_slice::<Value>(&bytes).unwrap(), seen);
}
EOF
cargo run --quiet
echo "confirmed"
