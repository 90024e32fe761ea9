//! Serialization of the actor references and replies in a message.

use std::any::type_name;
use std::iter::successors;
use std::ptr::from_ref;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[cfg(feature = "testkit")]
use super::reflection::note_embedded;
use super::remote_message::{RemoteMessage, TypeName, fingerprint};
use super::routed::ShardedRefFn;
#[cfg(feature = "testkit")]
use crate::codec::reflection::{Embedded, MessageType, StoredType};
use crate::dead_letters::Recipient;
use crate::id::ActorPath;
use crate::refs::{ActorRef, Reply};
use crate::remote::association::Association;
use crate::remote::association::any_ref::AnyRef;
use crate::remote::association::codec_scope::{self, Message};
use crate::remote::association::exporting::{MAX_PATH_LEN, PATH_TOO_LONG, SHARDED_PREFIX};
use crate::remote::association::forwarding::introductions::Introductions;
use crate::remote::association::importing::Received;
use crate::remote::association::imports::ActorInfo;
use crate::remote::association::inbound_asks::RemoteReply;
use crate::remote::association::ref_counting::WireRef;
use crate::remote::association::wire_reply::PendingReply;
use crate::remote::remote_ref::RemoteRef;
use crate::remote::wire::Descriptor;

const OTHER_TYPE: &str = "the referenced actor has another message type";

#[cfg(feature = "remote")]
impl<M: RemoteMessage> ActorRef<M> {
    /// Returns a reference to the same actor whose messages survive a lost connection.
    ///
    /// Unacknowledged messages are retransmitted after a reconnect and are handled once and in
    /// order, unless the node itself is [lost](crate::remote::PeerState::Lost). For a local actor,
    /// this returns a clone of the reference.
    ///
    /// Each message stays in memory until the peer acknowledges it. The flow control credit that
    /// the actor has granted to this node bounds that memory.
    #[must_use]
    pub fn reliable(&self) -> Self {
        self.inner()
            .reliable()
            .map_or_else(|| self.clone(), Self::new)
    }
}

impl<M: RemoteMessage> Serialize for ActorRef<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        codec_scope::serialize_ref(serializer, |association| association.encode_ref(self))
    }
}

impl<'de, M: RemoteMessage> Deserialize<'de> for ActorRef<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let decoded = WireRef::deserialize(deserializer);
        #[cfg(feature = "testkit")]
        if decoded.is_err() {
            note_embedded(Embedded::Actor(MessageType::of::<M>));
        }

        let wire_ref = decoded?;
        let actor = codec_scope::try_with_current(|scope| {
            let descriptor = Descriptor::from(&wire_ref);
            if !scope.claim_descriptor(descriptor) {
                return Err(codec_scope::UNLISTED_DESCRIPTOR);
            }

            let actor = scope
                .association
                .decode_ref(&wire_ref, &scope.introductions);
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
        codec_scope::with_side_effects(serializer, || {
            export_reply(self.slot().map(|slot| Arc::clone(slot) as _))
        })
    }
}

impl<'de, R: Message> Deserialize<'de> for Reply<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let decoded = Option::<u64>::deserialize(deserializer);
        #[cfg(feature = "testkit")]
        if decoded.is_err() {
            note_embedded(Embedded::Reply(StoredType::of::<R>));
        }

        let Some(reply_id) = decoded? else {
            return Ok(Self::ignored());
        };

        let reply = codec_scope::try_with_current(|scope| {
            let descriptor = Descriptor::Reply(reply_id);
            if !scope.claim_descriptor(descriptor) {
                return Err(codec_scope::UNLISTED_DESCRIPTOR);
            }

            let mut remote_reply =
                match RemoteReply::new(&scope.association, reply_id, scope.loss_count) {
                    Ok(remote_reply) => remote_reply,
                    Err(error) => {
                        scope.skipped.push(descriptor);
                        return Err(error);
                    }
                };

            let is_own_ask = scope.ask_reply_id == Some(reply_id);
            remote_reply.expires_at = scope.ask_expires_at.filter(|_| is_own_ask);

            let (reply, slot) = Self::with_sink(remote_reply);
            if is_own_ask {
                scope.attachment = Some(slot);
            }

            Ok(reply)
        });

        reply.map_err(D::Error::custom)
    }
}

/// Registers a reply of the message being encoded, and returns its ID.
fn export_reply(slot: Option<Arc<dyn PendingReply>>) -> Result<Option<u64>, &'static str> {
    codec_scope::try_with_current(|scope| {
        let Some(slot) = slot else {
            // An ignored reply has no caller to answer.
            return Ok(None);
        };

        let address = Arc::as_ptr(&slot).addr();
        let reply_id = scope.association.outbound_asks.register(slot);
        scope.descriptors.push_back(Descriptor::Reply(reply_id));

        // The ask's reply slot may be wrapped in other attachments.
        let mut attachments =
            successors(scope.attachment.as_deref(), |attachment| attachment.inner());
        if attachments.any(|attachment| from_ref(attachment).addr() == address) {
            scope.ask_reply_id = Some(reply_id);
        }

        Ok(Some(reply_id))
    })
}

impl Association {
    /// Resolves a reference received from the peer, importing the actor unless it is a local one.
    pub(in crate::remote) fn decode_ref<M: RemoteMessage>(
        self: &Arc<Self>,
        wire_ref: &WireRef,
        introductions: &Introductions,
    ) -> Result<ActorRef<M>, &'static str> {
        let message_type = ExpectedType {
            fingerprint: fingerprint::<M>(),
            name: type_name::<M>(),
            remote_name: TypeName::of::<M>,
            is_loss_tolerant: M::IS_LOSS_TOLERANT,
            accepts: |actor| actor.downcast::<M>().is_some(),
        };

        match self.receive_ref(wire_ref, &message_type, introductions)? {
            Received::Local(actor) => actor.downcast().ok_or(OTHER_TYPE),
            Received::Remote(target) => Ok(ActorRef::new(Arc::new(RemoteRef::new(target)))),
        }
    }

    /// Runs the part of [`decode_ref`](Self::decode_ref) that is the same for all message types.
    fn receive_ref(
        self: &Arc<Self>,
        wire_ref: &WireRef,
        message_type: &ExpectedType,
        introductions: &Introductions,
    ) -> Result<Received, &'static str> {
        let (export_id, path, fingerprint) = match wire_ref {
            WireRef::SenderHosted(export_id, path, fingerprint) => (export_id, path, *fingerprint),
            WireRef::ReceiverHosted(export_id) => {
                let returned = self.returned_actor(export_id);
                if let Received::Local(actor) = &returned {
                    if !(message_type.accepts)(actor) {
                        return Err(OTHER_TYPE);
                    }
                    self.record_ref_returned(*export_id);
                }

                return Ok(returned);
            }
        };

        if fingerprint != message_type.fingerprint {
            return Err("the referenced actor's message type has a different name");
        }

        if path.len() > MAX_PATH_LEN {
            return Err(PATH_TOO_LONG);
        }

        let sharded_path = path.strip_prefix(SHARDED_PREFIX);
        let info = ActorInfo {
            fingerprint,
            recipient: Recipient {
                path: ActorPath::root(sharded_path.unwrap_or(path).trim_start_matches('/')),
                message_type: message_type.name,
                is_loss_tolerant: message_type.is_loss_tolerant,
            },
            is_sharded: sharded_path.is_some(),
        };
        let introduction = introductions.get(export_id);
        let hop = self.import(*export_id, info, introduction)?;

        // This node's own reference does not depend on the sender. The import is needed in either
        // case, because dropping it releases the sender's export.
        let own = sharded_path.and_then(|path| self.sharded_ref(path));
        Ok(
            match (own.filter(|own| (message_type.accepts)(own)), sharded_path) {
                (Some(own), _) => Received::Local(own),
                (None, Some(path)) => {
                    Received::Remote(self.route_to_sharded(path, hop, message_type.remote_name))
                }
                (None, None) => self.resolve(hop, introduction),
            },
        )
    }

    /// Returns a reference to the sharded actor at `path`, if this node routes to its type.
    fn sharded_ref(&self, path: &str) -> Option<AnyRef> {
        let (parent, name) = path.rsplit_once('/')?;
        self.environment.services.get::<ShardedRefFn>(parent)?(name)
    }
}

/// The message type of the reference that is being decoded.
struct ExpectedType {
    fingerprint: u64,
    name: &'static str,
    remote_name: fn() -> TypeName,
    is_loss_tolerant: bool,
    /// Returns whether a local actor has this type, or accepts it as a protocol.
    accepts: fn(&AnyRef) -> bool,
}
