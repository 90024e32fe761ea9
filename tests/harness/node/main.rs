//! A node with durable counters, a key-value store and locks, for the tests of the `greenroom`
//! command. `api.rs` lists its routes, and `GREENROOM__` variables configure it. With the
//! variable `BLOBS`, it also has those of `blob.rs`, and with `PENDING` those of `pending.rs`.

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod api;
mod blob;
mod counter;
mod node;
mod pending;

use std::env;

fn main() -> anyhow::Result<()> {
    node::run(async |cluster| {
        if env::var_os("BLOBS").is_some() {
            blob::start(cluster).await
        } else if env::var_os("PENDING").is_some() {
            pending::start(cluster).await
        } else {
            Ok(axum::Router::new())
        }
    })
}
