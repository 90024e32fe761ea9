//! The messages between nodes that share something.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::discovery::journal::EntryId;
use crate::refs::{ActorRef, Reply};
use crate::remote::association::codec_scope::{self, Message};
use crate::remote::messages::remote_message::RemoteMessage;

/// Starts an exchange: tells a peer where to send its updates, and asks where to send this node's.
#[derive(Serialize, Deserialize)]
#[serde(bound = "U: RemoteMessage")]
pub(in crate::remote) struct Join<U: RemoteMessage> {
    pub(super) node: SenderName,
    pub(super) receiver: ActorRef<U>,
    pub(super) reply: Reply<ActorRef<U>>,
}

impl<U: RemoteMessage> RemoteMessage for Join<U> {
    const NAME: &'static str = "greenroom/sharing@2";
    const IS_LOSS_TOLERANT: bool = true;
}

/// A message that was published to a topic on the sending node.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "M: Message")]
pub(in crate::remote) struct Published<M>(pub(super) M);

impl<M: Message> RemoteMessage for Published<M> {
    const NAME: &'static str = "greenroom/topic@1";
}

/// A change of the members that the sending node has added.
#[derive(Serialize, Deserialize)]
#[serde(bound = "M: RemoteMessage")]
pub(in crate::remote) enum MemberChange<M: RemoteMessage> {
    /// Lists an actor under a name. The number stands for this membership from now on.
    Add(EntryId, String, ActorRef<M>),
    Remove(EntryId),
    /// Asks the receiver to remove a member that it has added to a group under this number.
    Evict(EntryId),
    /// Follows the members that the sender had when the exchange started.
    Synced,
}

impl<M: RemoteMessage> RemoteMessage for MemberChange<M> {
    const NAME: &'static str = "greenroom/members@1";
    // A change is lost only with its node, which gets all members again when it returns.
    const IS_LOSS_TOLERANT: bool = true;
}

/// The name of the sending node. The value is not transmitted: the receiver fills it in from the
/// association, so it cannot be forged.
#[derive(Default)]
pub(super) struct SenderName(pub(super) String);

impl Serialize for SenderName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for SenderName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <()>::deserialize(deserializer)?;
        let name =
            codec_scope::with_current(|scope| scope.association.config.peer_name.to_string());
        Ok(Self(name.unwrap_or_default()))
    }
}
