//! Serialization of the actor references and replies in a message.

use std::any::type_name;
use std::iter::successors;
use std::ptr::from_ref;
use std::sync::{Arc, Weak};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[cfg(feature = "testkit")]
use super::reflection::note_embedded;
use super::remote_message::{RemoteMessage, fingerprint};
use super::routed::ShardedRefFn;
#[cfg(feature = "testkit")]
use crate::codec::reflection::{Embedded, MessageType, StoredType};
use crate::dead_letters::Recipient;
use crate::id::ActorPath;
use crate::refs::{ActorRef, AnyActor, Reply, Watcher, WatcherId};
use crate::remote::association::Association;
use crate::remote::association::codec_scope::{self, Message};
use crate::remote::association::imports::Import;
use crate::remote::association::inbound_asks::RemoteReply;
use crate::remote::association::ref_counting::{TypedActorId, WireRef};
use crate::remote::association::wire_reply::PendingReply;
use crate::remote::inbound_queue::InboundQueue;
use crate::remote::remote_ref::RemoteRef;
use crate::remote::wire::{Descriptor, ExportId};
use crate::signal::{StopReason, Terminated};

/// The maximum size of an association's export table, and of its import table. Each slow actor can
/// use 1 MiB of buffer on both nodes.
const MAX_ACTORS_PER_ASSOCIATION: usize = 100_000;

/// The maximum length of an actor path in a reference, in bytes. It allows about ten names.
const MAX_PATH_LEN: usize = 4_096;

/// Precedes the path of a reference that stands for the key of a sharded actor.
const SHARDED_PREFIX: &str = "sharded:";

/// The error for a reference that exceeds [`MAX_ACTORS_PER_ASSOCIATION`].
const TOO_MANY_ACTORS: &str = "the limit of 100,000 actor references for this peer is reached";
const PATH_TOO_LONG: &str = "the path of a referenced actor exceeds 4 KiB";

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
    /// Returns the wire form of `actor`. Unless the actor lives on the peer, this exports it, which
    /// allows the peer to send messages to it.
    pub(in crate::remote) fn encode_ref<M: RemoteMessage>(
        self: &Arc<Self>,
        actor: &ActorRef<M>,
    ) -> Result<WireRef, &'static str> {
        let port = actor.inner();
        let fingerprint = fingerprint::<M>();
        let id = TypedActorId {
            actor: WatcherId::new(port.environment(), port.id()),
            fingerprint,
        };

        // The actor's node, or one that routes to a sharded actor, narrows the reference again.
        let original = port.narrowed_from().unwrap_or(&**port);
        if let Some(export_id) = self.send_back(id, original) {
            return Ok(WireRef::ReceiverHosted(export_id));
        }

        let prefix = if original.is_sharded() {
            SHARDED_PREFIX
        } else {
            ""
        };
        let path = [prefix, port.path().as_str()].concat();
        if path.len() > MAX_PATH_LEN {
            return Err(PATH_TOO_LONG);
        }

        let owner = WatcherId::new(port.environment(), port.owner_id());
        let watcher_id = self.watcher_id(self.environment.next_id());
        let export_id = {
            let mut exports = self.exports.lock();
            if let Some(export_id) = exports.reexport(&id) {
                return Ok(WireRef::SenderHosted(export_id, path, fingerprint));
            }

            if exports.len() >= MAX_ACTORS_PER_ASSOCIATION {
                return Err(TOO_MANY_ACTORS);
            }

            let make_queue =
                |export_id| InboundQueue::new(self, export_id, actor, M::NARROWINGS) as _;
            let number = exports
                .number_of(id.actor)
                .unwrap_or_else(|| self.new_number(original));
            exports.insert(id, owner, watcher_id, number, make_queue)
        };

        let association = Arc::downgrade(self);
        let notify = Box::new(move |terminated: Terminated| {
            handle_export_terminated(&association, export_id, terminated.reason)
        });
        port.watch(Watcher {
            id: watcher_id,
            callback: notify,
        });

        Ok(WireRef::SenderHosted(export_id, path, fingerprint))
    }

    /// Returns the peer's export ID for one of its own actors, and counts the reference as sent.
    fn send_back(&self, id: TypedActorId, original: &dyn AnyActor) -> Option<ExportId> {
        let mut imports = self.imports.lock();
        imports.record_ref_sent_back(&id).or_else(|| {
            let fingerprint = original.imported_as()?;
            imports.record_ref_sent_back(&TypedActorId { fingerprint, ..id })
        })
    }

    /// Returns the number by which the peer tells `actor` from all others of this node.
    fn new_number(&self, actor: &dyn AnyActor) -> u64 {
        // IDs are unique only within a system.
        if Arc::ptr_eq(actor.environment(), &self.environment) {
            actor.id().as_u64()
        } else {
            self.environment.next_id().as_u64()
        }
    }

    /// Resolves a reference received from the peer, importing the actor if it lives there.
    pub(in crate::remote) fn decode_ref<M: RemoteMessage>(
        self: &Arc<Self>,
        wire_ref: WireRef,
    ) -> Result<ActorRef<M>, &'static str> {
        match wire_ref {
            WireRef::SenderHosted(export_id, path, peer_fingerprint) => {
                if peer_fingerprint != fingerprint::<M>() {
                    return Err("the referenced actor's message type has a different name");
                }

                if path.len() > MAX_PATH_LEN {
                    return Err(PATH_TOO_LONG);
                }

                let is_known = self.imports.lock().get(&export_id).is_some();
                if !is_known && self.imports.lock().len() >= MAX_ACTORS_PER_ASSOCIATION {
                    return Err(TOO_MANY_ACTORS);
                }

                let sharded_path = path.strip_prefix(SHARDED_PREFIX);
                let actor = self.import(export_id, peer_fingerprint, || Recipient {
                    path: ActorPath::root(sharded_path.unwrap_or(&path).trim_start_matches('/')),
                    message_type: type_name::<M>(),
                    is_loss_tolerant: M::IS_LOSS_TOLERANT,
                });
                let relayed = ActorRef::new(Arc::new(RemoteRef::new(self, actor)));

                // This node's own reference does not depend on the sender. The import is needed in
                // either case, because dropping it releases the sender's export.
                let own = sharded_path.and_then(|path| self.sharded_ref(path));
                Ok(own.unwrap_or(relayed))
            }
            WireRef::ReceiverHosted(export_id) => {
                let queue = self.exports.lock().queue(&export_id);
                let Some(queue) = queue else {
                    return Ok(self.dead_ref());
                };

                let actor = queue
                    .actor()
                    .downcast()
                    .ok_or("the referenced actor has another message type")?;

                self.exports.lock().record_ref_returned(&export_id);
                self.release_export(export_id);

                Ok(actor)
            }
        }
    }

    /// Returns a reference to the sharded actor at `path`, if this node routes to its type.
    fn sharded_ref<M: RemoteMessage>(&self, path: &str) -> Option<ActorRef<M>> {
        let (parent, name) = path.rsplit_once('/')?;
        self.environment.services.get::<ShardedRefFn>(parent)?(name)?.downcast()
    }

    /// Returns a stopped reference for use when a message from the peer refers to a local actor
    /// that has since terminated, so that the message is still delivered. Forged references also
    /// resolve to it.
    fn dead_ref<M: RemoteMessage>(self: &Arc<Self>) -> ActorRef<M> {
        let actor = self.dead_import.get_or_init(|| {
            let actor = Import::new(
                self.environment.next_id(),
                ExportId::NULL,
                0,
                Recipient::unknown(),
            );
            actor.terminate(&StopReason::Stopped);

            Arc::new(actor)
        });

        ActorRef::new(Arc::new(RemoteRef::new(self, Arc::clone(actor))))
    }
}

/// Removes the export of a terminated actor and notifies the peer.
fn handle_export_terminated(
    association: &Weak<Association>,
    export_id: ExportId,
    reason: StopReason,
) {
    let Some(association) = association.upgrade() else {
        return;
    };

    let export = association.exports.lock().remove_terminated(export_id);
    if let Some(export) = export {
        export.remove_queue_when_drained(export_id, &association);
    }

    association.send_terminated(export_id, reason);
}
