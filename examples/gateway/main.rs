//! The same actors behind REST (axum), gRPC (tonic) and GraphQL (async-graphql).
//!
//! - *One core, thin adapters.* `inventory.rs` holds the actors and all business rules. `rest.rs`,
//!   `grpc.rs` and `graphql.rs` only convert requests, replies and errors.
//! - *One admission pipeline* (`server.rs`) limits the concurrent requests of all three protocols
//!   together. A refused request had no effect, and its response tells the client when to retry.
//! - *The client's deadline reaches the actor's handler.* gRPC clients send `grpc-timeout`, and the
//!   others send `x-timeout-ms`, a positive number of milliseconds. The default and maximum is 5 s.
//!   Each reply contains the time that was left in the handler.
//! - *Input is bounded:* the size of a request, the cost of a GraphQL query and the set of keys.
//!
//! | Condition | REST | gRPC | GraphQL (`extensions.code`) |
//! | --- | --- | --- | --- |
//! | Quantity of 0 | 400 | `INVALID_ARGUMENT` | `BAD_USER_INPUT` |
//! | Unknown item | 404 | `NOT_FOUND` | `NOT_FOUND` |
//! | Not enough stock | 409 | `FAILED_PRECONDITION` | `OUT_OF_STOCK` |
//! | Deadline expired | 504 | `DEADLINE_EXCEEDED` | 504, `DEADLINE_EXCEEDED` |
//! | Overload | 503, `Retry-After` | `RESOURCE_EXHAUSTED` | 503, `Retry-After` |
//! | Actor stopped | 503 | `UNAVAILABLE` | `UNAVAILABLE` |
//! | Actor failed | 500 | `INTERNAL` | `INTERNAL` |
//!
//! The program serves on port 8080, and prints `curl` and `grpcurl` commands to try:
//!
//! ```sh
//! cargo run -p greenroom-gateway --example gateway
//! ```
//!
//! `tests/gateway/` checks the responses with clients for all three protocols. Its `retry.rs` shows
//! clients that retry the requests that the server refuses.
//!
//! A copy needs `build.rs`, `proto/` and the dependencies in the `Cargo.toml` next to this file.

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod graphql;
mod grpc;
mod inventory;
mod rest;
mod server;

use std::net::SocketAddr;

use anyhow::Context;
use clap::Parser;
use greenroom::System;
use tokio::net::TcpListener;

use inventory::{Inventory, Scanner};

/// An inventory service that speaks REST, gRPC and GraphQL on one port.
#[derive(Parser)]
struct Args {
    /// Address to listen on.
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: SocketAddr,
    /// Maximum number of concurrent requests, over all protocols.
    #[arg(long, value_name = "N", default_value_t = 64)]
    max_concurrent: usize,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();

    let system = System::new("gateway");
    let inventory = Inventory::start(&system, &Scanner::default()).await?;
    let admission = server::admission(args.max_concurrent).context("invalid --max-concurrent")?;

    let listener = TcpListener::bind(args.listen)
        .await
        .with_context(|| format!("cannot listen on {}; change --listen", args.listen))?;
    print_commands(listener.local_addr()?);
    server::spawn(&system, listener, server::routes(inventory, &admission));

    system.shutdown_on_signal().await?;
    Ok(())
}

fn print_commands(address: SocketAddr) {
    let protos = concat!(env!("CARGO_MANIFEST_DIR"), "/proto");
    let grpcurl = format!("grpcurl -plaintext -import-path '{protos}' -proto inventory.proto");
    println!(
        r#"listening on {address}; press Ctrl-C to stop

# Reserve over each protocol, then read the stock.
curl {address}/items/apple/reservations --json '{{"quantity":1}}'
curl {address}/graphql \
  --json '{{"query":"mutation {{ reserve(sku: \"apple\", quantity: 2) {{ available }} }}"}}'
{grpcurl} \
  -d '{{"sku":"apple","quantity":3}}' {address} shop.Inventory/Reserve
curl {address}/items/apple

# A recount takes 200 ms, so the first of these exceeds its deadline.
curl -i -X POST {address}/items/apple/recounts -H 'x-timeout-ms: 100'
{grpcurl} \
  -max-time 2 -d '{{"sku":"apple"}}' {address} shop.Inventory/Recount"#
    );
}
