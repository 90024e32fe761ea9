//! Cluster membership and failure detection by SWIM gossip.
//!
//! `greenroom::membership` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/cluster/membership.md` in the repository.

mod builder;
mod event_relay;
mod gossip_io;
#[cfg(feature = "consensus")]
#[cfg_attr(
    not(all(feature = "cache", feature = "crdt")),
    allow(dead_code, reason = "each optional protocol uses only a part of it")
)]
mod peer_group;
mod peer_sender;
mod split_brain;

#[cfg(test)]
mod golden_tests;

use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use greenroom::remote::Node;
use greenroom::{ActorRef, Topic};
use greenroom_machine::NodeName;
pub use greenroom_protocols_core::gossip::{
    BroadcastPayload, BroadcastTooLarge, GossipConfig, GossipStats, Member, MemberId, MemberState,
    MembershipEvent, Metadata, MetadataTooLarge,
};
use greenroom_protocols_core::gossip::{Gossip, Input};
#[doc(inline)]
pub use greenroom_protocols_core::split_brain::{
    SplitBrainDecision, SplitBrainStrategy, SplitBrainStrategyExt,
};
#[cfg(feature = "consensus")]
#[cfg_attr(
    not(feature = "crdt"),
    allow(unused_imports, reason = "only optional protocols use these")
)]
pub(crate) use peer_group::{MemberChange, PeerGroup, member_names};

use thiserror::Error;

pub use builder::{MembershipBuilder, MembershipError};
use gossip_io::{GossipHost, HostMsg, Shared};

use crate::host::DriverMsg;

/// The error returned when this node is no longer a member: it has left, another node has taken its
/// name, or its system is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("this node is no longer a member of the cluster")]
#[non_exhaustive]
pub struct NotAMember;

/// A handle to a node's cluster membership. Cheap to clone. The node remains a member until it
/// [leaves](Self::leave) or its system shuts down.
///
/// When gossip declares a member down, the remoting layer marks it down too: references to its
/// actors terminate, and their watchers are notified. The guide `docs/cluster/membership.md` has
/// an example.
///
/// If two nodes have the same name, the second one is rejected and fails, and no event is reported.
/// If it joined while the first was unreachable, the first fails instead, after
/// [`MembershipEvent::NameConflict`] if it learns this by gossip.
///
/// If a node with another [`GossipConfig::cluster_name`] or gossip protocol version makes contact,
/// both nodes report [`MembershipEvent::Refused`]. Nodes that differ in `NodeBuilder::cluster_name`
/// (the setting `cluster.name`) cannot connect at all, so they report no event.
#[derive(Clone)]
#[doc(alias = "Cluster", alias = "SWIM")]
pub struct Membership {
    #[cfg(feature = "consensus")]
    pub(crate) system: greenroom::System,
    #[cfg(feature = "consensus")]
    pub(crate) node: Node,
    driver: ActorRef<DriverMsg<GossipHost>>,
    shared: Arc<Shared>,
}

impl Membership {
    /// Returns a builder that makes `node` a member of a cluster.
    pub fn builder(node: &Node) -> MembershipBuilder {
        MembershipBuilder::new(node)
    }

    /// Returns the alive and suspect members, including this node, sorted by name.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn members(&self) -> Result<Vec<Arc<Member>>, NotAMember> {
        self.query(|gossip, _| gossip.members().cloned().collect())
            .await
    }

    /// Returns a stream of the [members](Self::members): the current ones at once, and then those
    /// after each change. A slow reader skips to the latest. It ends when this node has left.
    ///
    /// ```
    /// use futures::StreamExt;
    ///
    /// async fn report(membership: greenroom::membership::Membership) {
    ///     let mut watch = membership.watch();
    ///     while let Some(members) = watch.next().await {
    ///         println!("the cluster has {} members", members.len());
    ///     }
    /// }
    /// ```
    pub fn watch(&self) -> impl Stream<Item = Vec<Arc<Member>>> + Send + Unpin + use<> {
        let membership = self.clone();
        let members = stream::unfold(None, move |previous| {
            let membership = membership.clone();
            async move {
                let members = membership.members_other_than(previous).await.ok()?;
                Some((members.clone(), Some(members)))
            }
        });
        members.fuse().boxed()
    }

    /// Waits until the members differ from `previous`, and returns them.
    async fn members_other_than(
        &self,
        previous: Option<Vec<Arc<Member>>>,
    ) -> Result<Vec<Arc<Member>>, NotAMember> {
        loop {
            // Created before the query, so that no change is missed.
            let changed = self.shared.changed.notified();
            let members = self.members().await?;
            if previous.as_ref() != Some(&members) {
                return Ok(members);
            }

            changed.await;
        }
    }

    /// Returns the state of the member `name` and its phi accrual suspicion level
    /// ([`Gossip::phi`]), or `None` if the member is unknown.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn state(&self, name: NodeName) -> Result<Option<(MemberState, f64)>, NotAMember> {
        self.query(move |gossip, now| Some((gossip.state(&name)?, gossip.phi(now, &name)?)))
            .await
    }

    /// Returns the topic of membership events. A subscriber receives the events that occur after it
    /// subscribes. If a slow one causes a backlog of several thousand events, all receivers miss
    /// the further changes of members. To know the members, use [`watch`](Self::watch).
    #[must_use]
    pub fn events(&self) -> Topic<MembershipEvent> {
        self.shared.audience.topic.clone()
    }

    /// Returns a stream of the [events](Self::events) from now on, without the broadcasts. It ends
    /// when this node has left, or if its reader falls behind by several thousand events.
    pub fn event_stream(&self) -> impl Stream<Item = MembershipEvent> + Send + Unpin + use<> {
        self.shared.audience.changes()
    }

    /// Returns a stream of the other members' [broadcasts](Self::broadcast) from now on, each with
    /// its sender. It ends when this node has left.
    ///
    /// Once 1,024 wait in it, it holds up their senders, the other such streams and the topic of
    /// [events](Self::events). Drop a stream that you no longer read.
    ///
    /// ```
    /// use futures::StreamExt;
    ///
    /// async fn listen(membership: greenroom::membership::Membership) {
    ///     let mut broadcasts = membership.broadcasts();
    ///     while let Some((sender, payload)) = broadcasts.next().await {
    ///         println!("{sender} has sent {} bytes", payload.len());
    ///     }
    /// }
    /// ```
    pub fn broadcasts(
        &self,
    ) -> impl Stream<Item = (MemberId, BroadcastPayload)> + Send + Unpin + use<> {
        let events = self.shared.audience.broadcasts();
        events.filter_map(|event| {
            ready(match event {
                MembershipEvent::BroadcastReceived(sender, payload) => Some((sender, payload)),
                _ => None,
            })
        })
    }

    /// Replaces the [seed addresses](MembershipBuilder::seeds), for example with the latest answer
    /// of a discovery service. No member is removed, even if `seeds` is empty.
    ///
    /// A few of the new seeds are contacted at once. Seeds that are not members are tried again at
    /// every [reconnect attempt](GossipConfig::reconnect_interval), so separate groups merge.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the seeds may or may not be replaced.
    pub async fn set_seeds(&self, seeds: Vec<String>) -> Result<(), NotAMember> {
        self.send_input(Input::SetSeeds(seeds)).await
    }

    /// Replaces this node's metadata, and gossips the change to all members.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the metadata may or may not be replaced.
    pub async fn set_metadata(&self, metadata: Metadata) -> Result<(), NotAMember> {
        self.send_input(Input::SetMetadata(metadata)).await
    }

    /// Sends `payload` to all other members, as [`MembershipEvent::BroadcastReceived`]. Each
    /// receives it once, and after this node's earlier broadcasts, unless one of the two stops or
    /// declares the other down first.
    ///
    /// It returns when the payload is queued. While 1,024 broadcasts are not yet acknowledged by
    /// all members, it waits: for a slow receiver, or until a dead member is declared down.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left, or is leaving.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the payload may or may not be broadcast.
    pub async fn broadcast(&self, payload: BroadcastPayload) -> Result<(), NotAMember> {
        let permits = Arc::clone(&self.shared.broadcast_permits);
        let permit = permits.acquire_owned().await.map_err(|_| NotAMember)?;

        let request = |accepted| DriverMsg::Host(HostMsg::Broadcast(payload, permit, accepted));
        let accepted = self.driver.ask(request).timeout(Duration::MAX).await;
        accepted.map_err(|_| NotAMember)
    }

    /// Leaves the cluster gracefully, after waiting up to 5 s for its broadcasts to arrive. The
    /// other members report this node as left instead of down, and have 10 s to finish their work
    /// with its actors. The node can join again later. System shutdown calls this automatically.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has already left.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the node still leaves.
    pub async fn leave(&self) -> Result<(), NotAMember> {
        let leave = self.driver.tell(DriverMsg::Host(HostMsg::Leave));
        leave.await.map_err(|_| NotAMember)?;
        self.driver.terminated().await;
        Ok(())
    }

    async fn send_input(&self, input: Input<String>) -> Result<(), NotAMember> {
        self.driver
            .tell(DriverMsg::Input(input))
            .await
            .map_err(|_| NotAMember)
    }
}

/// Access to the gossip state behind a [`Membership`].
pub trait MembershipExt {
    /// Runs `query` on the gossip state machine and returns its result. The second argument of
    /// `query` is the current time on the state machine's clock.
    ///
    /// # Errors
    ///
    /// Returns [`NotAMember`] if this node has left.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, `query` may still run.
    fn query<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Gossip<String>, Duration) -> R + Send + 'static,
    ) -> impl Future<Output = Result<R, NotAMember>> + Send;
}

#[doc(hidden)]
impl MembershipExt for Membership {
    async fn query<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Gossip<String>, Duration) -> R + Send + 'static,
    ) -> Result<R, NotAMember> {
        // Callers treat an error as permanent, so a stall of this node must not cause one.
        self.driver
            .ask(DriverMsg::query(query))
            .timeout(Duration::MAX)
            .await
            .map_err(|_| NotAMember)
    }
}

/// Returns the gossip member ID with which `node` first joins the cluster: its name and the
/// generation number it started with.
pub(crate) fn local_member_id(node: &Node) -> MemberId {
    MemberId {
        name: node
            .name()
            .parse()
            .expect("a started node has a valid name"),
        generation: node.generation(),
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership")
            .field("driver", &self.driver.path())
            .finish_non_exhaustive()
    }
}
