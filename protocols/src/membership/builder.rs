//! [`MembershipBuilder`]: how a node becomes a member.

use std::net::SocketAddr;
use std::time::Duration;

use greenroom::remote::Node;
use greenroom::supervision::RestartType;
use greenroom::{ShutdownPhase, SpawnError, System, TopicError};
use greenroom_machine::Machine;
use greenroom_protocols_core::gossip::{Gossip, GossipConfig, GossipConfigError, Input, Metadata};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use thiserror::Error;

use super::host::GossipHost;
use super::{Member, Membership};
use crate::driver::Driver;

/// The most bytes of news in a message: with some more for the last piece and for what the message
/// is about, it fits into what a connection for control takes.
const MAX_PIGGYBACK_BYTES: usize = 12 << 10;

/// A system that shuts down waits no longer for the others to hear it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A membership about to begin; see [`Membership::of`].
#[derive(Debug)]
#[must_use = "nothing begins before `start`"]
pub struct MembershipBuilder {
    node: Node,
    advertise_address: Option<String>,
    seeds: Vec<String>,
    metadata: Metadata,
    config: GossipConfig,
}

/// Why a node can't be a member.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The settings can't work.
    #[error(transparent)]
    Config(#[from] GossipConfigError),
    /// Nobody could find it.
    #[error("others can't reach a node at {0}: say by `address` where they do")]
    UnspecifiedAddress(SocketAddr),
    /// Its actor did not start: most likely the node is a member already.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// Its topic of events can't be had.
    #[error(transparent)]
    Topic(#[from] TopicError),
}

impl MembershipBuilder {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            node: node.clone(),
            advertise_address: None,
            seeds: Vec::new(),
            metadata: Metadata::default(),
            config: GossipConfig::default(),
        }
    }

    /// Sets where others reach this node. By default that is where it listens; one that listens at
    /// any address of the machine has to say which one others use.
    pub fn advertise_address(mut self, address: impl Into<String>) -> Self {
        self.advertise_address = Some(address.into());
        self
    }

    /// Sets where some members are, or will be; this node may be among them. The same few for all
    /// nodes are best.
    ///
    /// A DNS name stands for all of its records. It is resolved again, and each record is contacted,
    /// at every [search](Settings::search) for other parts of the cluster.
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// Sets what the node tells of itself.
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        self.metadata = metadata;
        self
    }

    /// Sets how long gossip waits for what, and how much it says. Of the members that may be known
    /// there are never more than a node can be [connected to](Node::MAX_PEERS), and a message has
    /// 12 KiB of news at most.
    pub fn config(mut self, config: GossipConfig) -> Self {
        self.config = config;
        self
    }

    /// Begins. The node finds others by and by, whichever of them is there first.
    ///
    /// # Errors
    ///
    /// [`MembershipError`]: the settings can't work, or the node is a member already.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the node may be a member all the same.
    pub async fn start(self, system: &System) -> Result<Membership, MembershipError> {
        let node = self.node;
        let address = match (self.advertise_address, node.address()) {
            (Some(address), _) => address,
            (None, bound) if bound.ip().is_unspecified() => {
                return Err(MembershipError::UnspecifiedAddress(bound));
            }
            (None, bound) => bound.to_string(),
        };
        let name = format!("membership-{}", node.name());
        let id = super::local_member_id(&node);
        let local_member = Member {
            id,
            address: address.clone(),
            metadata: self.metadata,
        };
        let rng = ChaCha8Rng::seed_from_u64(node.generation().nonce());
        let mut config = self.config;
        config.max_members = config.max_members.min(Node::MAX_PEERS);
        config.max_piggyback_bytes = config.max_piggyback_bytes.min(MAX_PIGGYBACK_BYTES);
        let mut gossip = Gossip::new(local_member, config, rng)?;
        gossip.handle(Duration::ZERO, Input::Join(self.seeds));
        let events = system.topic(&name)?;
        let (host_node, topic) = (node.clone(), events.clone());
        let driver = system.spawn(name, move || {
            Driver::new(
                gossip.clone(),
                GossipHost::new(&host_node, &address, &topic),
            )
        });
        let driver = driver.restart(RestartType::Temporary).await?;
        let membership = Membership {
            system: system.clone(),
            node,
            driver,
            events,
        };
        let handle = membership.clone();
        system.on_shutdown(
            ShutdownPhase::Announce,
            "membership",
            LEAVE_TIMEOUT,
            async move || {
                // It may have left before.
                let _ = handle.leave().await;
            },
        );
        Ok(membership)
    }
}
