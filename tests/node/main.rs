//! A node with durable counters, a key-value store and locks, for the tests of the `greenroom`
//! command. `api.rs` lists its routes, and `GREENROOM__` variables configure it.

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod api;
mod counter;
mod node;

fn main() -> anyhow::Result<()> {
    node::run(async |_| Ok(axum::Router::new()))
}
