//! [`Routed`]: what one node sends to a shard of actors on another.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::remote_message::RemoteMessage;
use super::versions::Versions;
use crate::refs::Reply;
use crate::remote::association::any_ref::AnyRef;
use crate::remote::association::codec_scope::Message;
use crate::remote::wire::StopMode;

/// Returns this node's reference to the sharded actor with a given name. The system's registry has
/// one for each type, under the path of the actors' parent.
pub(in crate::remote) type ShardedRefFn = Arc<dyn Fn(&str) -> Option<AnyRef> + Send + Sync>;

/// A request to a shard whose actors handle `M`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "M: Message")]
pub(in crate::remote) enum Routed<M> {
    /// A message for the actor with this key.
    #[serde(rename = "m")]
    Message(String, M),
    /// Stops the actor with this key.
    Stop(String, StopMode),
    /// Follows the sender's earlier messages to the shard's owner, which replies with its node name
    /// and epoch.
    Flush(Reply<(String, u64)>),
    /// The sender's last request on this reference. It continues as a `Flush`.
    Close(Reply<(String, u64)>),
    /// Answered by the receiving node, which has then taken over the sender's earlier messages.
    Ping(Reply<()>),
}

impl<M> Routed<M> {
    pub(in crate::remote) fn map<N>(self, convert: fn(M) -> N) -> Routed<N> {
        let Ok(routed) = self.try_map(|message| Ok::<_, !>(convert(message)));
        routed
    }

    pub(super) fn try_map<N, E>(
        self,
        convert: impl FnOnce(M) -> Result<N, E>,
    ) -> Result<Routed<N>, E> {
        Ok(match self {
            Self::Message(key, message) => Routed::Message(key, convert(message)?),
            Self::Stop(key, mode) => Routed::Stop(key, mode),
            Self::Flush(reply) => Routed::Flush(reply),
            Self::Close(reply) => Routed::Close(reply),
            Self::Ping(reply) => Routed::Ping(reply),
        })
    }
}

/// A shard has the name and the versions of its actors' messages.
impl<M: RemoteMessage> RemoteMessage for Routed<M> {
    const NAME: &'static str = M::NAME;
    const IS_LOSS_TOLERANT: bool = M::IS_LOSS_TOLERANT;

    fn versions(versions: &mut Versions<Self>) {
        let declared = Versions::<M>::declared();
        versions.accepted = declared.routed_accepted;
        versions.downgrades = declared.routed_downgrades;
    }
}
