//! Reference counting for the actor references and replies that cross an association.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Association;
use super::imports::Import;
use super::reply::WireReply;
use crate::dead_letters::Recipient;
use crate::refs::{AskError, WatcherId};
use crate::remote::wire::{Descriptor, ExportId, Header, Packet};
use crate::signal::StopReason;

/// So much of what was not read fits into one frame.
const MAX_DESCRIPTORS_PER_PACKET: usize = 1_000;

/// A reference as it is written.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::remote) enum WireRef {
    /// To an actor of who writes it, where it stands there, and the fingerprint of its messages.
    SenderHosted(ExportId, String, u64),
    /// To an actor of who reads it.
    ReceiverHosted(ExportId),
}

impl From<&WireRef> for Descriptor {
    fn from(wire_ref: &WireRef) -> Self {
        match wire_ref {
            WireRef::SenderHosted(export_id, ..) => Self::SenderHosted(*export_id),
            WireRef::ReceiverHosted(export_id) => Self::ReceiverHosted(*export_id),
        }
    }
}

/// An actor, by which it is here, and what its messages are made of: one that takes several
/// versions is written to as several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::remote) struct TypedActorId(
    pub(in crate::remote) WatcherId,
    pub(in crate::remote) u64,
);

impl Association {
    pub(in crate::remote) fn import(
        self: &Arc<Self>,
        export_id: ExportId,
        fingerprint: u64,
        recipient: impl FnOnce() -> Recipient,
    ) -> Arc<Import> {
        let actor = {
            let mut imports = self.imports.lock();
            if let Some(existing) = imports.record_ref_received(&export_id) {
                return existing;
            }
            let id = self.environment.next_id();
            let actor = Arc::new(Import::new(id, export_id, recipient()));
            imports.insert(TypedActorId(self.watcher_id(id), fingerprint), &actor);
            actor
        };
        // It may have ended since it was written.
        self.send(Packet::new(Header::Watch(export_id), Bytes::new()));
        actor
    }

    /// A reference to an actor of the other node was dropped.
    pub(in crate::remote) fn drop_import_ref(self: &Arc<Self>, actor: &Arc<Import>) {
        self.imports.lock().drop_ref(actor);
        self.release_import(actor.export_id);
    }

    /// Gives an actor back to which there is no reference any more.
    fn release_import(self: &Arc<Self>, export_id: ExportId) {
        let released = self.imports.lock().take_release_counts(&export_id);
        if let Some(counts) = released {
            self.send(Packet::new(
                Header::Release(export_id, counts),
                Bytes::new(),
            ));
        }
    }

    /// The other side may have no reference to an actor any more, and none on its way. Then it can
    /// forget it, once all that it has sent there is handled: until then it counts that as lost if
    /// this node is, and the places there are taken.
    pub(in crate::remote) fn release_export(self: &Arc<Self>, export_id: ExportId) {
        if self.exports.lock().is_unreferenced(&export_id) && !self.try_remove_export(export_id) {
            self.exports.lock().released_mut().insert(export_id);
        }
    }

    /// Looks again at who had messages that were not handled.
    pub(in crate::remote) fn sweep_released_exports(self: &Arc<Self>) {
        let mut released = std::mem::take(self.exports.lock().released_mut());
        released.retain(|export_id| !self.try_remove_export(*export_id));
        self.exports.lock().released_mut().append(&mut released);
    }

    /// Ends a loan of which no reference is left; false if some messages are not handled.
    fn try_remove_export(self: &Arc<Self>, export_id: ExportId) -> bool {
        let queue = self.exports.lock().queue(&export_id);
        if queue.is_some_and(|queue| !queue.report_progress()) {
            return false;
        }
        let removed = self.exports.lock().remove_if_unreferenced(&export_id);
        if let Some(export) = removed {
            export.unwatch();
            export.remove_queue_when_drained(export_id, self);
            self.send_terminated(export_id, StopReason::Finished);
        }
        true
    }

    /// A message leaves with what is in it.
    pub(in crate::remote) fn mark_replies_sent<'a>(
        &self,
        descriptors: impl IntoIterator<Item = &'a Descriptor>,
    ) {
        for descriptor in descriptors {
            if let Descriptor::Reply(reply_id) = descriptor {
                self.outbound_asks.mark_sent(*reply_id);
            }
        }
    }

    /// What was written into a message that nobody reads there: it stays here, or it was lost on
    /// its way, which is then the `error` of who waits for an answer.
    pub(in crate::remote) fn rollback_descriptors<'a>(
        self: &Arc<Self>,
        descriptors: impl IntoIterator<Item = &'a Descriptor>,
        error: Option<&AskError>,
    ) {
        for descriptor in descriptors {
            match descriptor {
                Descriptor::Reply(reply_id) => {
                    let slot = self.outbound_asks.remove(*reply_id);
                    slot.zip(error)
                        .inspect(|(slot, error)| slot.fail((*error).clone()));
                }
                Descriptor::SenderHosted(export_id) => {
                    self.exports.lock().rollback_sent_ref(export_id);
                    self.release_export(*export_id);
                }
                Descriptor::ReceiverHosted(export_id) => {
                    self.imports.lock().rollback_sent_ref(export_id);
                    self.release_import(*export_id);
                }
                Descriptor::Trace(_) => {}
            }
        }
    }

    /// Has the other side undo what it has written into a message that was not read to its end. Who
    /// waits there for an answer is told the error.
    pub(in crate::remote) fn reject_descriptors(
        self: &Arc<Self>,
        descriptors: &[Descriptor],
        error: &AskError,
    ) {
        let error = WireReply::<()>::from(Err(error.clone()));
        for chunk in descriptors.chunks(MAX_DESCRIPTORS_PER_PACKET) {
            let body = postcard::to_stdvec(&(&error, chunk)).unwrap_or_default();
            self.send(Packet::new(Header::DecodeFailed, body.into()));
        }
    }
}
