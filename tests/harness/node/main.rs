//! A node with durable counters, a key-value store and locks, for the tests of the `greenroom`
//! command. `api.rs` lists its routes, and `GREENROOM__` variables configure it. With the
//! variable `BLOBS`, it also has those of `blob.rs`.

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod api;
mod blob;
mod counter;
mod node;

fn main() -> anyhow::Result<()> {
    node::run(async |cluster| match std::env::var_os("BLOBS") {
        Some(_) => blob::start(cluster).await,
        None => Ok(axum::Router::new()),
    })
}
