//! Who is there: the members of a cluster, by gossip.
//!
#![doc = include_str!("../../docs/membership.md")]

mod builder;
mod host;
mod split_brain;
mod transport;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use greenroom::remote::Node;
use greenroom::{ActorRef, System, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::gossip::{self, Gossip, Input};
#[doc(inline)]
pub use greenroom_protocols_core::gossip::{
    BroadcastPayload, BroadcastTooLarge, GossipConfig, GossipConfigError, MemberId, MemberState,
    Metadata, MetadataTooLarge, Stats,
};
#[doc(inline)]
pub use greenroom_protocols_core::split_brain::{SplitBrainDecision, SplitBrainStrategy};

use thiserror::Error;

pub use builder::{MembershipBuilder, MembershipError};
use host::GossipHost;

use crate::driver::DriverMsg;

/// A node in one of its lives, as it describes itself, with the address at which it is reached.
pub type Member = gossip::Member<String>;

/// What has changed among the members.
pub type Event = gossip::Event<String>;

/// The node is no member any more: it has left, another node has its name, or its system shuts
/// down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the node is no member any more")]
pub struct NotAMember;

/// A node's membership of a cluster. Cheap to clone; it lasts until the node [leaves](Self::leave)
/// or its system shuts down.
///
/// Who is gone is lost for the node too: references to its actors are dead, and whoever watches one
/// is told. So bind the node with an endless
/// [`lost_after`](greenroom::remote::NodeBuilder::lost_after), or it judges by itself. The
/// [module](self) has an example.
#[derive(Clone)]
#[doc(alias = "Cluster", alias = "SWIM")]
pub struct Membership {
    pub(crate) system: System,
    pub(crate) node: Node,
    driver: ActorRef<DriverMsg<GossipHost>>,
    events: Topic<Event>,
}

impl Membership {
    /// Prepares the membership of a node.
    pub fn builder(node: &Node) -> MembershipBuilder {
        MembershipBuilder::new(node)
    }

    /// All who are there, this node included, in the order of their names. Who is suspected is
    /// there still.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn members(&self) -> Result<Vec<Arc<Member>>, NotAMember> {
        self.query(|gossip, _| gossip.members().cloned().collect())
            .await
    }

    /// What is thought of a member, and how sure it is by now that it is gone
    /// ([`Gossip::phi`]); `None` if nothing is known of it.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn state(&self, name: NodeName) -> Result<Option<(MemberState, f64)>, NotAMember> {
        self.query(move |gossip, now| Some((gossip.state(&name)?, gossip.phi(now, &name)?)))
            .await
    }

    /// Looks at all that the node knows.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the look may be taken all the same.
    pub async fn query<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Gossip<String>, Duration) -> R + Send + 'static,
    ) -> Result<R, NotAMember> {
        let result = self.driver.ask(DriverMsg::query(query)).await;
        result.map_err(|_| NotAMember)
    }

    /// Tells whoever subscribes what changes, from then on. Of a subscriber that keeps the others
    /// waiting, all miss what comes after a thousand events.
    #[must_use]
    pub fn events(&self) -> Topic<Event> {
        self.events.clone()
    }

    /// Describes this node anew, to all.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may happen or not.
    pub async fn set_metadata(&self, metadata: Metadata) -> Result<(), NotAMember> {
        self.send_input(Input::SetMetadata(metadata)).await
    }

    /// Lets all other members hear this once: each gets it as
    /// [`Event::Heard`](gossip::Event::Heard) within the time in which all hear of a change, unless
    /// more is told than goes along with other messages.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], once the node has left.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may happen or not.
    pub async fn broadcast(&self, payload: BroadcastPayload) -> Result<(), NotAMember> {
        self.send_input(Input::Broadcast(payload)).await
    }

    /// Takes leave: the others know that this node is not lost, and have ten seconds to end what
    /// they have to do with its actors. It is no member afterwards, and can become one again. A
    /// system that shuts down does this by itself.
    ///
    /// # Errors
    ///
    /// [`NotAMember`], if the node has left before.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the node leaves all the same.
    pub async fn leave(&self) -> Result<(), NotAMember> {
        self.send_input(Input::Leave).await?;
        self.driver.terminated().await;
        Ok(())
    }

    async fn send_input(&self, input: Input<String>) -> Result<(), NotAMember> {
        let result = self.driver.tell(DriverMsg::Input(input)).await;
        result.map_err(|_| NotAMember)
    }
}

/// Returns the ID that `node` has when it starts.
pub(crate) fn local_member_id(node: &Node) -> MemberId {
    MemberId {
        name: node.name().parse().expect("it is the name of a node"),
        generation: node.generation(),
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let driver = self.driver.path();
        f.debug_struct("Membership")
            .field("driver", &driver)
            .finish_non_exhaustive()
    }
}
