//! [`Topology`]: the validated names and addresses of this node and of the voters.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use greenroom_protocols::replicated_log::NodeName;

use crate::config::Config;
use crate::error::ClusterError;

const VOTERS: &str = "cluster.voters";
const EXPECTED_VOTERS: &str = "cluster.expected_voters";
const NAME: &str = "node.name";
const LISTEN: &str = "node.listen";
const ADVERTISE: &str = "node.advertise";

/// The name of a node that is the only voter.
pub(crate) const DEFAULT_NAME: &str = "local";

/// The longest address: a DNS name, a colon and a port.
const MAX_ADDRESS_LEN: usize = 253 + 6;

/// This node's place in the cluster, as it is configured.
#[derive(Debug)]
pub(crate) struct Topology {
    pub(crate) name: NodeName,
    pub(crate) listen: String,
    /// Whether nothing in the configuration suggests other nodes, so that this one opens no port.
    pub(crate) is_lone: bool,
    /// The address at which peers reach this node, or `None` for the one that it binds.
    pub(crate) advertise: Option<String>,
    /// The voters and their addresses. Empty if this node is the only voter, or if they are
    /// found through discovery.
    pub(crate) voters: BTreeMap<NodeName, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    text: String,
    /// The IP address, unless the host is a DNS name other than `localhost`.
    ip: Option<IpAddr>,
    port: u16,
}

impl Topology {
    pub(crate) fn new(config: &Config) -> Result<Self, ClusterError> {
        let listed: Vec<_> = config
            .discovery
            .addresses
            .iter()
            .map(|text| Address::dialable("discovery.addresses", text))
            .collect::<Result<_, _>>()?;
        check_discovery(config)?;

        let voters = parse_voters(&config.voters)?;
        let name = match &config.node_name {
            Some(name) => parse_name(NAME, name)?,
            None if voters.is_empty() => parse_name(NAME, DEFAULT_NAME)?,
            None => {
                let reason = "not set; give each node its own name, as listed in `cluster.voters`";
                return Err(ClusterError::config(NAME, reason));
            }
        };

        let listen = config
            .listen
            .as_deref()
            .map(|text| Address::parse(LISTEN, text))
            .transpose()?;
        let advertise = config
            .advertise
            .as_deref()
            .map(|text| Address::dialable(ADVERTISE, text))
            .transpose()?;

        let advertise = match (voters.get(&name), advertise) {
            (Some(listed), Some(advertise)) if *listed != advertise => {
                let reason = format!(
                    "`{VOTERS}` lists {name} at {}; remove this key",
                    listed.text
                );
                return Err(ClusterError::config(ADVERTISE, reason));
            }
            (listed, advertise) => listed.cloned().or(advertise),
        };

        let has_address = listen.is_some() || advertise.is_some();
        let is_lone = !has_address && voters.is_empty() && !config.etcd.is_enabled();

        let listen = match listen.or_else(|| advertise.clone()) {
            Some(listen) => listen,
            None if voters.values().all(Address::is_loopback) => {
                Address::parse(LISTEN, "127.0.0.1:0")?
            }
            None => {
                let reason = format!(
                    "not set, and {name} is not in `{VOTERS}`; correct `{NAME}`, or give an \
                     address at which the voters can reach this node"
                );
                return Err(ClusterError::config(LISTEN, reason));
            }
        };

        check_reachable(&name, &listen, advertise.as_ref(), &voters)?;
        check_discoverable(&listed, advertise.as_ref().unwrap_or(&listen))?;

        let advertise = advertise.or_else(|| (listen.port != 0).then(|| listen.clone()));
        let voters = voters
            .into_iter()
            .map(|(name, address)| (name, address.text))
            .collect();

        Ok(Self {
            name,
            listen: listen.text,
            is_lone,
            advertise: advertise.map(|address| address.text),
            voters,
        })
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.voters.is_empty() || self.voters.contains_key(&self.name)
    }
}

/// Refuses discovery settings with which each node would form a cluster of its own.
fn check_discovery(config: &Config) -> Result<(), ClusterError> {
    let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
    let has_source = config.discovery.sources().next().is_some();

    if config.expected_voters.is_none() {
        if has_source && config.voters.is_empty() {
            let reason =
                "not set, so this node would form a cluster of its own; set it, for example to 3";
            return refuse(EXPECTED_VOTERS, reason);
        }
        return Ok(());
    }

    if !config.voters.is_empty() {
        return refuse(EXPECTED_VOTERS, "`cluster.voters` is also set; remove one");
    }

    if !has_source {
        let reason = "needs discovery; set `discovery.addresses`, `discovery.dns`, \
                      `discovery.dns_srv` or `discovery.pod_selector`";
        return refuse(EXPECTED_VOTERS, reason);
    }

    if config.node_name.is_none() {
        let reason = "not set; give each node its own name, which stays the same across restarts";
        return refuse(NAME, reason);
    }

    if config.listen.is_none() && config.advertise.is_none() {
        let reason = "not set; give the address at which discovery lists this node";
        return refuse(LISTEN, reason);
    }

    Ok(())
}

/// Refuses a loopback address as the `public` one if discovery lists nodes on other hosts.
fn check_discoverable(listed: &[Address], public: &Address) -> Result<(), ClusterError> {
    match listed.iter().find(|address| address.is_external()) {
        Some(other) if public.is_loopback() => {
            let reason = format!(
                "the node at {} cannot reach the loopback address {}; use an address of the \
                 network that they share",
                other.text, public.text
            );
            Err(ClusterError::config(LISTEN, reason))
        }
        _ => Ok(()),
    }
}

fn parse_name(key: &str, name: &str) -> Result<NodeName, ClusterError> {
    name.parse::<NodeName>()
        .map_err(|error| ClusterError::config(key, error.to_string()))
}

fn parse_voters(list: &[(String, String)]) -> Result<BTreeMap<NodeName, Address>, ClusterError> {
    let refuse = |reason: String| Err(ClusterError::config(VOTERS, reason));
    let mut voters = BTreeMap::<NodeName, Address>::new();
    for (name, text) in list {
        let address = Address::dialable(VOTERS, text)?;
        if let Some((other, _)) = voters.iter().find(|(_, other)| **other == address) {
            return refuse(format!(
                "{other} and {name} are both at {text}; give each voter its own address"
            ));
        }

        if voters.insert(parse_name(VOTERS, name)?, address).is_some() {
            return refuse(format!(
                "{name} is listed twice; give each voter its own name"
            ));
        }
    }

    match voters.len() {
        count if count > 0 && count.is_multiple_of(2) => refuse(format!(
            "{count} voters tolerate no more failures than {}; list an odd number, and let \
             further nodes join without being listed",
            count - 1
        )),
        _ => Ok(voters),
    }
}

/// Refuses addresses at which the other nodes cannot reach this one. DNS names are not resolved,
/// because a node's record is often published only after it has started.
fn check_reachable(
    name: &NodeName,
    listen: &Address,
    advertise: Option<&Address>,
    voters: &BTreeMap<NodeName, Address>,
) -> Result<(), ClusterError> {
    let refuse = |key, reason: String| Err(ClusterError::config(key, reason));
    let public = advertise.unwrap_or(listen);
    let listen_text = &listen.text;
    let public_text = &public.text;

    if public.is_unspecified() {
        let reason =
            format!("not set, and peers cannot dial {listen_text}; give this node's HOST:PORT");
        return refuse(ADVERTISE, reason);
    }

    let listens_only_locally = listen.is_loopback() && public.is_external();
    let has_wrong_local_port = public.is_loopback() && listen.port != public.port;
    if listens_only_locally || has_wrong_local_port {
        let reason = format!(
            "peers dial {public_text}, which does not reach {listen_text}; listen on that \
             address, or on 0.0.0.0:{}",
            public.port
        );
        return refuse(LISTEN, reason);
    }

    for (voter, address) in voters.iter().filter(|(voter, _)| *voter != name) {
        if address == public {
            let reason = format!(
                "{name} has the address of the voter {voter}; correct the name or the address"
            );
            return refuse(NAME, reason);
        }

        if public.is_loopback() && address.is_external() {
            let reason = format!(
                "{voter} at {} cannot reach {name} at the loopback address {public_text}; use an \
                 address of the network that they share",
                address.text
            );

            let key = match advertise {
                _ if voters.contains_key(name) => VOTERS,
                Some(_) => ADVERTISE,
                None => LISTEN,
            };
            return refuse(key, reason);
        }
    }

    Ok(())
}

impl Address {
    fn parse(key: &str, text: &str) -> Result<Self, ClusterError> {
        let is_host = |host: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            !host.is_empty() && host.chars().all(is_allowed)
        };

        let parts = match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
            (Ok(address), _) => Some((Some(address.ip()), address.port())),
            (_, Some((host, port))) if is_host(host) && text.len() <= MAX_ADDRESS_LEN => {
                let ip = (host == "localhost").then_some(Ipv4Addr::LOCALHOST.into());
                port.parse().ok().map(|port| (ip, port))
            }
            _ => None,
        };

        let Some((ip, port)) = parts else {
            let reason = format!("expected HOST:PORT, such as \"shop-1:7000\", found {text:?}");
            return Err(ClusterError::config(key, reason));
        };

        let text = text.to_owned();
        Ok(Self { text, ip, port })
    }

    /// Parses an address that other nodes connect to.
    fn dialable(key: &str, text: &str) -> Result<Self, ClusterError> {
        let address = Self::parse(key, text)?;
        if address.port == 0 || address.is_unspecified() {
            let reason = format!("peers cannot dial {text}; give a specific host and port");
            return Err(ClusterError::config(key, reason));
        }

        Ok(address)
    }

    fn is_loopback(&self) -> bool {
        self.ip.is_some_and(|ip| ip.is_loopback())
    }

    fn is_unspecified(&self) -> bool {
        self.ip.is_some_and(|ip| ip.is_unspecified())
    }

    /// Returns whether this is known not to be a loopback address.
    fn is_external(&self) -> bool {
        self.ip.is_some_and(|ip| !ip.is_loopback())
    }
}
