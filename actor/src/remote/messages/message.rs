//! [`Message`]: what can go to another node, with references and replies in it.

use std::iter::successors;
use std::ptr::from_ref;
use std::sync::Arc;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::inbound_asks::RemoteReply;
use super::remote_message::RemoteMessage;
use super::reply::PendingReply;
use super::scope;
use crate::refs::{ActorRef, Reply};
use crate::remote::wire::Descriptor;

/// What can go to another node: anything that serde can write and read, references and replies
/// among it.
pub(in crate::remote) trait Message:
    Serialize + DeserializeOwned + Send + 'static
{
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

impl<M: RemoteMessage> ActorRef<M> {
    /// A reference to the same actor whose messages outlast a lost connection to its node: what was
    /// under way is written again, and handled once and in order, unless the node itself is
    /// [lost](crate::remote::PeerState::Lost). What waits for that is bounded by the places that
    /// the actor has for this node. Of an actor of this node it is the same reference.
    ///
    /// It costs memory: each message is kept until the other node has taken it.
    #[must_use]
    pub fn reliable(&self) -> Self {
        self.inner()
            .reliable()
            .map_or_else(|| self.clone(), Self::new)
    }
}

impl<M: RemoteMessage> Serialize for ActorRef<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        scope::serialize_ref(serializer, |association| association.encode_ref(self))
    }
}

impl<'de, M: RemoteMessage> Deserialize<'de> for ActorRef<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let wire_ref = Deserialize::deserialize(deserializer)?;
        let actor = scope::try_with_current(|scope| {
            let descriptor = Descriptor::from(&wire_ref);
            if !scope.claim_descriptor(descriptor) {
                return Err(scope::UNLISTED_DESCRIPTOR);
            }
            let actor = scope.association.decode_ref(wire_ref);
            if actor.is_err() {
                scope.skipped.push(descriptor);
            }
            actor
        });
        actor.map_err(D::Error::custom)
    }
}

impl<R: Message> Serialize for Reply<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        scope::with_side_effects(serializer, || {
            export_reply(self.slot().map(|slot| Arc::clone(slot) as _))
        })
    }
}

impl<'de, R: Message> Deserialize<'de> for Reply<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Some(reply_id) = Option::<u64>::deserialize(deserializer)? else {
            return Ok(Self::detached());
        };
        let reply = scope::try_with_current(|scope| {
            let descriptor = Descriptor::Reply(reply_id);
            if !scope.claim_descriptor(descriptor) {
                return Err(scope::UNLISTED_DESCRIPTOR);
            }
            let remote_reply = RemoteReply::new(&scope.association, reply_id, scope.loss_count);
            let remote_reply = remote_reply.inspect_err(|_| scope.skipped.push(descriptor))?;
            let (reply, slot) = Self::with_sink(remote_reply);
            if scope.ask_reply_id == Some(reply_id) {
                scope.attachment = Some(slot);
            }
            Ok(reply)
        });
        reply.map_err(D::Error::custom)
    }
}

/// Registers a reply of the message being written, and returns the number that identifies it.
fn export_reply(slot: Option<Arc<dyn PendingReply>>) -> Result<Option<u64>, &'static str> {
    scope::try_with_current(|scope| {
        let Some(slot) = slot else {
            // Nobody waits.
            return Ok(None);
        };
        let address = Arc::as_ptr(&slot).addr();
        let reply_id = scope.association.outbound_asks.register(slot);
        scope.descriptors.push_back(Descriptor::Reply(reply_id));
        let attachment = scope.attachment.as_deref();
        // Others may be put around it.
        let mut attachments = successors(attachment, |attachment| attachment.inner());
        if attachments.any(|attachment| from_ref(attachment).addr() == address) {
            scope.ask_reply_id = Some(reply_id);
        }
        Ok(Some(reply_id))
    })
}
