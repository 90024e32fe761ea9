//! [`MembershipBuilder`]: configures and starts gossip on a node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::remote::Node;
use greenroom::supervision::RestartType;
use greenroom::{ShutdownPhase, SpawnError, System, TopicError};
use greenroom_machine::Machine;
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::gossip::{
    Gossip, GossipConfig, Input, MAX_PENDING_BROADCASTS, Metadata,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use thiserror::Error;
use tokio::sync::{Notify, Semaphore};

use super::event_relay::Audience;
use super::gossip_io::{GossipHost, Shared};
use super::{Member, Membership};
use crate::host::Driver;

/// The limit on piggybacked updates per message. It leaves space for the last update and the
/// message body within the frame limit of a control connection.
const MAX_PIGGYBACK_BYTES: usize = 12 << 10;

/// How long system shutdown waits for the last broadcasts and the leave announcement.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);

/// A builder for [`Membership`]. Created by [`Membership::builder`].
#[derive(Debug)]
#[must_use = "the node does not join the cluster until `start` is called"]
pub struct MembershipBuilder {
    node: Node,
    advertise_address: Option<String>,
    seeds: Vec<String>,
    metadata: Metadata,
    config: GossipConfig,
}

/// An error from [`MembershipBuilder::start`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The gossip configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node listens on an unspecified address, such as `0.0.0.0`, and has no advertised
    /// address.
    #[error("cannot advertise the unspecified address {0} to peers; set `advertise_address`")]
    UnspecifiedAddress(SocketAddr),
    /// The gossip actor did not start, most likely because the node is already a member.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The topic for membership events could not be created.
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

    /// Sets the address at which other nodes reach this one. Required if the node listens on an
    /// unspecified address, such as `0.0.0.0`. Default: the listening address.
    pub fn advertise_address(mut self, address: impl Into<String>) -> Self {
        self.advertise_address = Some(address.into());
        self
    }

    /// Sets the addresses to contact in order to join the cluster. The seed nodes need not be
    /// running yet, and may include this node. Prefer the same short list on all nodes.
    ///
    /// A DNS name stands for all of its records. It is resolved again, and each record is
    /// contacted, at every [reconnect attempt](GossipConfig::reconnect_interval).
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the metadata that this node advertises to the other members. Default: empty.
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        self.metadata = metadata;
        self
    }

    /// Sets the gossip timeouts and limits. `max_members` is capped at [`Node::MAX_PEERS`], and
    /// `max_piggyback_bytes` at 12 KiB.
    pub fn config(mut self, config: GossipConfig) -> Self {
        self.config = config;
        self
    }

    /// Starts gossip and returns without waiting for other members. The node discovers them in the
    /// background, so nodes can start in any order.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError`] if the configuration is invalid, the node has no address to
    /// advertise, or it is already a member.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the node may still become a member.
    pub async fn start(self, system: &System) -> Result<Membership, MembershipError> {
        self.start_boxed(system).await
    }

    fn start_boxed(self, system: &System) -> BoxFuture<'_, Result<Membership, MembershipError>> {
        Box::pin(async move {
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

            // A node that joins again must not repeat its sequence numbers.
            let rng = ChaCha8Rng::seed_from_u64(node.generation().nonce() ^ system.random());

            let wanted = self.config.values();
            let config = self
                .config
                .max_members(wanted.max_members.min(Node::MAX_PEERS))
                .max_piggyback_bytes(wanted.max_piggyback_bytes.min(MAX_PIGGYBACK_BYTES));
            let mut gossip = Gossip::new(local_member, config, rng)?;
            gossip.handle(Duration::ZERO, Input::Join(self.seeds));

            let shared = Arc::new(Shared {
                audience: Arc::new(Audience::new(system.topic(&name)?)),
                changed: Notify::new(),
                broadcast_permits: Arc::new(Semaphore::new(MAX_PENDING_BROADCASTS)),
            });

            let host_node = node.clone();
            let host_shared = Arc::clone(&shared);
            let factory = move || {
                let host = GossipHost::new(&host_node, &address, &host_shared);
                Driver::new(gossip.clone(), host)
            };
            let driver = system
                .spawn(name, factory)
                .restart(RestartType::Temporary)
                .essential()
                .await?;

            let membership = Membership {
                #[cfg(feature = "consensus")]
                system: system.clone(),
                #[cfg(feature = "consensus")]
                node,
                driver,
                shared,
            };

            let handle = membership.clone();
            // The node leaves only after the handoff of shards, which can take longer than peers
            // wait before they drop the connections of a member that has left.
            system.on_shutdown(
                ShutdownPhase::Drain,
                "membership",
                LEAVE_TIMEOUT,
                async move || {
                    // The node may already have left.
                    let _ = handle.leave().await;
                },
            );

            Ok(membership)
        })
    }
}
