//! Reference counting for the actor references and replies that cross an association.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Association;
use super::any_ref::Exportable;
use super::imports::Import;
use super::wire_reply::WireReply;
use crate::refs::{AskError, WatcherId};
use crate::remote::wire::{Descriptor, ExportId, Header, Packet};
use crate::signal::StopReason;

/// The maximum number of descriptors (entries for a message's references and replies) in a
/// `DecodeFailed` packet, so that it fits in one frame.
const MAX_DESCRIPTORS_PER_PACKET: usize = 1_000;

/// The wire form of an actor reference.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::remote) enum WireRef {
    /// An actor on the sending node: its export ID, its path and its message type's fingerprint.
    SenderHosted(ExportId, String, u64),
    /// An actor on the receiving node.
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

/// The local identity of an actor and the fingerprint of a message type. An actor that accepts
/// several message versions or protocols is exported once for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::remote) struct TypedActorId {
    pub(in crate::remote) actor: WatcherId,
    pub(in crate::remote) fingerprint: u64,
}

impl TypedActorId {
    pub(in crate::remote) fn of(actor: &dyn Exportable) -> Self {
        let port = actor.port();
        Self {
            actor: WatcherId::new(port.environment(), port.id()),
            fingerprint: actor.fingerprint(),
        }
    }

    /// Returns the IDs of `actor` with every message type.
    pub(in crate::remote) fn all_of(actor: WatcherId) -> RangeInclusive<Self> {
        let with = |fingerprint| Self { actor, fingerprint };
        with(u64::MIN)..=with(u64::MAX)
    }
}

impl Association {
    /// Handles the drop of a local reference to an imported actor.
    pub(in crate::remote) fn drop_import_ref(self: &Arc<Self>, actor: &Arc<Import>) {
        self.imports.lock().drop_ref(actor);
        self.release_import(actor.export_id);
    }

    /// Sends `Release` to the peer if the import has no local references left.
    fn release_import(self: &Arc<Self>, export_id: ExportId) {
        let released = self.imports.lock().take_release_counts(&export_id);
        if let Some(counts) = released {
            let header = Header::Release(export_id, counts);
            self.send(Packet::new(header, Bytes::new()));
        }
    }

    /// Removes an export if the peer has no reference to it and none is in flight.
    ///
    /// Removal is deferred until all the peer's messages to the actor are handled. Until then the
    /// peer needs its import to track credit and to count those messages if this node is lost.
    pub(in crate::remote) fn release_export(self: &Arc<Self>, export_id: ExportId) {
        if !self.exports.lock().is_unreferenced(&export_id) {
            return;
        }

        if !self.try_remove_export(export_id) {
            self.exports.lock().released_mut().insert(export_id);
        }
    }

    /// Retries the removal of released exports that had unhandled messages.
    pub(in crate::remote) fn sweep_released_exports(self: &Arc<Self>) {
        let mut released = std::mem::take(self.exports.lock().released_mut());
        released.retain(|export_id| !self.try_remove_export(*export_id));
        self.exports.lock().released_mut().append(&mut released);
    }

    /// Removes an export if it is unreferenced. Returns `false` if it has unhandled messages.
    fn try_remove_export(self: &Arc<Self>, export_id: ExportId) -> bool {
        let queue = self.exports.lock().queue(&export_id);
        let is_all_handled = queue.is_none_or(|queue| queue.report_progress());
        if !is_all_handled {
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

    /// Marks the replies among the `descriptors` of an outgoing message as sent.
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

    /// Undoes the effects of encoding a message that the peer will never decode, because it was not
    /// sent or was lost. Its pending asks fail with `error`, if one is given.
    pub(in crate::remote) fn rollback_descriptors<'a>(
        self: &Arc<Self>,
        descriptors: impl IntoIterator<Item = &'a Descriptor>,
        error: Option<&AskError>,
    ) {
        for descriptor in descriptors {
            match descriptor {
                Descriptor::Reply(reply_id) => {
                    let slot = self.outbound_asks.remove(*reply_id);
                    if let Some(slot) = slot
                        && let Some(error) = error
                    {
                        slot.fail(error.clone());
                    }
                }
                Descriptor::SenderHosted(export_id) => {
                    self.exports.lock().rollback_sent_ref(export_id);
                    self.release_export(*export_id);
                }
                Descriptor::ReceiverHosted(export_id) => {
                    self.imports.lock().rollback_sent_ref(export_id);
                    self.release_import(*export_id);
                }
                Descriptor::Trace(_) | Descriptor::Deadline(_) | Descriptor::Introductions => {}
            }
        }
    }

    /// Tells the peer that the actor references and replies listed in `descriptors` were never
    /// decoded, so that it stops counting them as sent. The affected asks on the peer fail with
    /// `error`.
    pub(in crate::remote) fn reject_descriptors(
        self: &Arc<Self>,
        descriptors: &[Descriptor],
        error: &AskError,
    ) {
        let error = WireReply::<()>::from(Err(error.clone()));
        for chunk in descriptors.chunks(MAX_DESCRIPTORS_PER_PACKET) {
            let body = postcard::to_vec(&(&error, chunk)).unwrap_or_default();
            self.send(Packet::new(Header::DecodeFailed, body.into()));
        }
    }
}
