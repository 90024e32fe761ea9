//! Serialization of the actor references and replies in a message.

use std::any::type_name;
use std::iter::successors;
use std::ptr::from_ref;
use std::sync::{Arc, Weak};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::remote_message::{RemoteMessage, fingerprint};
use crate::dead_letters::Recipient;
use crate::id::ActorPath;
use crate::refs::{ActorRef, Reply, Watcher, WatcherId};
use crate::remote::association::Association;
use crate::remote::association::imports::Import;
use crate::remote::association::inbound_asks::RemoteReply;
use crate::remote::association::references::{TypedActorId, WireRef};
use crate::remote::association::reply::PendingReply;
use crate::remote::association::scope::{self, Message};
use crate::remote::inbound::InboundQueue;
use crate::remote::outbound::RemoteRef;
use crate::remote::wire::{Descriptor, ExportId};
use crate::signal::{StopReason, Terminated};

/// How many actors of one node another one may write to at a time: each can cost both 1 MiB, where
/// it is slow.
const MAX_ACTORS_PER_ASSOCIATION: usize = 100_000;

/// The most bytes of where an actor stands: some ten names.
const MAX_PATH_LEN: usize = 4_096;

/// Why a reference can't be written or read.
const TOO_MANY_ACTORS: &str =
    "100,000 actors are known already that may be written to over this connection";
const PATH_TOO_LONG: &str = "a reference to an actor whose path is longer than 4 KiB";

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

impl Association {
    /// What a reference is to the other node, which may write to its actor from now on.
    pub(in crate::remote) fn encode_ref<M: RemoteMessage>(
        self: &Arc<Self>,
        actor: &ActorRef<M>,
    ) -> Result<WireRef, &'static str> {
        let port = actor.inner();
        let fingerprint = fingerprint::<M>();
        let id = TypedActorId(WatcherId::new(port.environment(), port.id()), fingerprint);
        if let Some(export_id) = self.imports.lock().record_ref_sent_back(&id) {
            return Ok(WireRef::ReceiverHosted(export_id));
        }
        let path = port.path().as_str().to_owned();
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
            let make_queue = |export_id| InboundQueue::new(self, export_id, actor) as _;
            exports.insert(id, [owner, watcher_id], port.id().as_u64(), make_queue)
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

    /// The actor that the other node means.
    pub(in crate::remote) fn decode_ref<M: RemoteMessage>(
        self: &Arc<Self>,
        wire_ref: WireRef,
    ) -> Result<ActorRef<M>, &'static str> {
        match wire_ref {
            WireRef::SenderHosted(export_id, path, peer_fingerprint) => {
                if peer_fingerprint != fingerprint::<M>() {
                    return Err("a reference to an actor whose message type has a different name");
                }
                if path.len() > MAX_PATH_LEN {
                    return Err(PATH_TOO_LONG);
                }
                let is_known = self.imports.lock().get(&export_id).is_some();
                if !is_known && self.imports.lock().len() >= MAX_ACTORS_PER_ASSOCIATION {
                    return Err(TOO_MANY_ACTORS);
                }
                let actor = self.import(export_id, peer_fingerprint, || Recipient {
                    path: ActorPath::root(path.trim_start_matches('/')),
                    message_type: type_name::<M>(),
                    is_loss_tolerant: M::IS_LOSS_TOLERANT,
                });
                Ok(ActorRef::new(Arc::new(RemoteRef::new(self, actor))))
            }
            WireRef::ReceiverHosted(export_id) => {
                let queue = self.exports.lock().queue(&export_id);
                let Some(queue) = queue else {
                    return Ok(self.dead_ref());
                };
                let actor = queue.actor().downcast::<ActorRef<M>>();
                let actor = actor.map_err(|_| "a reference to an actor of other messages")?;
                self.exports.lock().record_ref_returned(&export_id);
                self.release_export(export_id);
                Ok(*actor)
            }
        }
    }

    /// Stands for an actor of this node that has ended while a reference to it was on its way home:
    /// the rest of that message still counts. A reference that was made up leads here too.
    fn dead_ref<M: RemoteMessage>(self: &Arc<Self>) -> ActorRef<M> {
        let actor = self.dead_import.get_or_init(|| {
            let actor = Import::new(
                self.environment.next_id(),
                ExportId::NULL,
                Recipient::unknown(),
            );
            actor.terminate(&StopReason::Stopped);
            Arc::new(actor)
        });
        ActorRef::new(Arc::new(RemoteRef::new(self, Arc::clone(actor))))
    }
}

/// An actor that was lent has ended: nothing more comes for it.
fn handle_export_terminated(
    association: &Weak<Association>,
    export_id: ExportId,
    reason: StopReason,
) {
    let Some(association) = association.upgrade() else {
        return;
    };
    let export = association.exports.lock().remove(&export_id);
    export.inspect(|export| export.remove_queue_when_drained(export_id, &association));
    association.send_terminated(export_id, reason);
}
