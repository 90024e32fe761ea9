//! [`Seat`]: which node a process is.

use std::env;

use greenroom::remote::{Node, NodeBuilder};

/// Where a process finds its seat.
pub(super) const NODE_SPEC_ENV: &str = "GREENROOM_EXAMPLE_SEAT";

/// Which node a process is, and the ways from it to all others.
pub struct NodeSpec {
    index: usize,
    /// Where it listens.
    listen_address: String,
    peer_addresses: Vec<String>,
}

impl NodeSpec {
    /// Of this process; the one that somebody has started has none, and starts the others.
    pub fn from_env() -> Option<Self> {
        let spec = env::var(NODE_SPEC_ENV).ok()?;
        let mut fields = spec.split(' ').map(str::to_owned);
        Some(Self {
            index: fields.next()?.parse().ok()?,
            listen_address: fields.next()?,
            peer_addresses: fields.collect(),
        })
    }

    pub fn name(&self) -> String {
        node_name(self.index)
    }

    /// The names of all nodes, this one too. They are their addresses as well.
    pub fn node_names(&self) -> impl Iterator<Item = String> {
        (0..self.peer_addresses.len()).map(node_name)
    }

    /// The node of this seat, which reaches each other one by a way that can be cut.
    pub fn node_builder(&self) -> NodeBuilder {
        let routes: Vec<_> = self.node_names().zip(self.peer_addresses.clone()).collect();
        Node::builder(self.name(), &self.listen_address).map_address(move |address| {
            let route = routes.iter().find(|(name, _)| name == address);
            route.map_or(address, |(_, mapped)| mapped).to_owned()
        })
    }
}

pub(super) fn node_name(index: usize) -> String {
    format!("node-{}", index + 1)
}
