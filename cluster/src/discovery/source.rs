//! [`Source`]: the configured way to look up addresses.

use std::collections::BTreeSet;
#[cfg(any(feature = "dns", feature = "kubernetes"))]
use std::net::SocketAddr;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use greenroom::remote::Node;

#[cfg(feature = "dns")]
use super::dns::Dns;
#[cfg(feature = "kubernetes")]
use super::pods::Pods;
use crate::config::Config;
use crate::error::ClusterError;
use crate::node::Topology;

/// The `HOST:PORT` of each node, or why they are unknown and how to correct that.
pub(super) type Answer = Result<BTreeSet<String>, String>;

/// A list of the addresses of all nodes.
pub(super) trait Source: Send + Sync {
    fn lookup(&self) -> BoxFuture<'_, Answer>;
}

impl Source for Vec<String> {
    fn lookup(&self) -> BoxFuture<'_, Answer> {
        ready(Ok(self.iter().cloned().collect())).boxed()
    }
}

/// Creates the source that `config` selects, without contacting it.
#[cfg_attr(
    not(any(feature = "dns", feature = "kubernetes")),
    allow(
        unused_variables,
        clippy::unnecessary_wraps,
        reason = "a static list needs no addresses of this node, and cannot fail"
    )
)]
pub(super) fn open(
    config: &Config,
    topology: &Topology,
    node: &Node,
) -> Result<Box<dyn Source>, ClusterError> {
    let discovery = &config.discovery;
    #[cfg(feature = "dns")]
    if discovery.dns.is_some() || discovery.dns_srv.is_some() {
        let local = local_address(config, topology, node);
        return Ok(Box::new(Dns::new(discovery, local)?));
    }

    #[cfg(feature = "kubernetes")]
    if let Some(selector) = &discovery.pod_selector {
        let local = local_address(config, topology, node);
        let client = config.kubernetes.client()?;
        return Ok(Box::new(Pods::new(client, selector, local)));
    }

    Ok(Box::new(discovery.addresses.clone()))
}

/// Returns an address with the IP version and the port at which the other nodes are expected.
#[cfg(any(feature = "dns", feature = "kubernetes"))]
fn local_address(config: &Config, topology: &Topology, node: &Node) -> SocketAddr {
    let advertised = topology.advertise.as_deref().unwrap_or_default();
    let mut address = advertised.parse().unwrap_or_else(|_| node.address());

    let configured_port = config.discovery.port.and_then(|port| port.try_into().ok());
    let advertised_port = advertised
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    if let Some(port) = configured_port.or(advertised_port) {
        address.set_port(port);
    }

    address
}
