//! [`MembershipBuilder`]: how a node becomes a member.

use std::net::SocketAddr;
use std::time::Duration;

use greenroom::remote::Node;
use greenroom::supervision::ChildKind;
use greenroom::{Phase, SpawnError, System, TopicError};
use greenroom_machine::Machine;
use greenroom_protocols_core::gossip::{Gossip, Input, InvalidSettings, Life, Profile, Settings};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use thiserror::Error;

use super::host::Cluster;
use super::{Member, Membership};
use crate::driver::Driver;

/// The most bytes of news in a message: with some more for the last piece and for what the message
/// is about, it fits into what a connection for control takes.
const NEWS: usize = 12 << 10;

/// A system that shuts down waits no longer for the others to hear it.
const LEAVING: Duration = Duration::from_secs(10);

/// A membership about to begin; see [`Membership::of`].
#[derive(Debug)]
#[must_use = "nothing begins before `start`"]
pub struct MembershipBuilder {
    node: Node,
    address: Option<String>,
    seeds: Vec<String>,
    profile: Profile,
    settings: Settings,
}

/// Why a node can't be a member.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The settings can't work.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// Nobody could find it.
    #[error("others can't reach a node at {0}: say by `address` where they do")]
    Address(SocketAddr),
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
            address: None,
            seeds: Vec::new(),
            profile: Profile::default(),
            settings: Settings::default(),
        }
    }

    /// Sets where others reach this node. By default that is where it listens; one that listens at
    /// any address of the machine has to say which one others use.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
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
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets how long gossip waits for what, and how much it says. Of the members that may be known
    /// there are never more than a node can be [connected to](Node::MAX_PEERS), and a message has
    /// 12 KiB of news at most.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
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
    #[expect(
        clippy::missing_panics_doc,
        reason = "a node's name is one, or it would not have begun"
    )]
    pub async fn start(self, system: &System) -> Result<Membership, MembershipError> {
        let node = self.node;
        let address = match (self.address, node.address()) {
            (Some(address), _) => address,
            (None, own) if own.ip().is_unspecified() => return Err(MembershipError::Address(own)),
            (None, own) => own.to_string(),
        };
        let name = format!("membership-of-{}", node.name());
        let life = Life {
            name: node.name().parse().expect("it is the name of a node"),
            epoch: node.epoch(),
        };
        let me = Member {
            life,
            address: address.clone(),
            profile: self.profile,
        };
        let rng = ChaCha8Rng::seed_from_u64(node.epoch().nonce());
        let mut settings = self.settings;
        settings.members = settings.members.min(Node::MAX_PEERS);
        settings.news = settings.news.min(NEWS);
        let mut gossip = Gossip::new(me, settings, rng)?;
        gossip.handle(Duration::ZERO, Input::Join(self.seeds));
        let events = system.topic(&name)?;
        let (own, topic) = (node.clone(), events.clone());
        let driver = system.spawn(name, move || {
            Driver::new(gossip.clone(), Cluster::new(&own, &address, &topic))
        });
        let driver = driver.kind(ChildKind::Temporary).await?;
        let membership = Membership {
            system: system.clone(),
            node,
            driver,
            events,
        };
        let own = membership.clone();
        system.on_shutdown(Phase::Announce, "membership", LEAVING, async move || {
            // It may have left before.
            let _ = own.leave().await;
        });
        Ok(membership)
    }
}
