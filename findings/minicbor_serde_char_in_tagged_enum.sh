#!/usr/bin/env bash
# minicbor-serde 0.7.2 encodes a char as an integer. Inside an internally tagged enum it then cannot
# read its own output, although a char alone round-trips.
# Seen: "invalid type: integer `65`, expected a character".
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
minicbor-serde = { version = "=0.7.2", features = ["std"] }
serde = { version = "=1.0.230", features = ["derive"] }
EOF
cat >src/main.rs <<'EOF'
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[serde(tag = "type")]
enum Event {
    Graded { grade: char },
}

fn main() {
    let bytes = minicbor_serde::to_vec('A').unwrap();
    assert_eq!(minicbor_serde::from_slice::<char>(&bytes).unwrap(), 'A');
    let bytes = minicbor_serde::to_vec(Event::Graded { grade: 'A' }).unwrap();
    let error = minicbor_serde::from_slice::<Event>(&bytes).unwrap_err().to_string();
    assert!(error.contains("invalid type: integer `65`, expected a character"), "{error}");
}
EOF
cargo run --quiet
echo "confirmed"
