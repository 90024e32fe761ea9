//! Ports for nodes that restart.

use std::net::TcpListener;

/// Returns `count` free ports on 127.0.0.1. They are below the ephemeral ones, which an outgoing
/// connection could take while their node is down.
pub fn below_ephemeral(count: usize) -> Vec<u16> {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    (24_000..32_000).filter(is_free).take(count).collect()
}
