//! [`NodeSpec`]: the identity and addresses that a node process receives from its parent.

use std::env;

use greenroom::remote::{Node, NodeBuilder};

/// The environment variable that passes the [`NodeSpec`] to a node process.
pub(super) const NODE_SPEC_ENV: &str = "GREENROOM_EXAMPLE_NODE";

/// A node's index, its listen address and the addresses at which it reaches each node.
pub struct NodeSpec {
    index: usize,
    listen_address: String,
    peer_addresses: Vec<String>,
}

impl NodeSpec {
    /// Reads the spec of this process from the environment. Returns `None` in the parent process.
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

    /// Returns the names of all nodes, including this one. The names also serve as logical
    /// addresses.
    pub fn node_names(&self) -> impl Iterator<Item = String> {
        (0..self.peer_addresses.len()).map(node_name)
    }

    pub fn listen_address(&self) -> &str {
        &self.listen_address
    }

    /// Returns a function that maps a peer's name, with or without a port, to a link that can be
    /// blocked.
    pub fn address_map(&self) -> impl Fn(&str) -> String + Send + Sync + use<> {
        let routes: Vec<_> = self.node_names().zip(self.peer_addresses.clone()).collect();
        move |address| {
            let host = address.split_once(':').map_or(address, |(host, _)| host);
            let route = routes.iter().find(|(name, _)| name == host);
            route.map_or(address, |(_, mapped)| mapped).to_owned()
        }
    }

    /// Returns a builder for this node that uses the [`address_map`](Self::address_map).
    pub fn node_builder(&self) -> NodeBuilder {
        Node::builder(self.name(), &self.listen_address).map_address(self.address_map())
    }
}

pub(super) fn node_name(index: usize) -> String {
    format!("node-{}", index + 1)
}
