//! Exports the actors whose references are sent to the peer.

use std::sync::{Arc, Weak};

use super::any_ref::Exportable;
use super::exports::{Export, ExportTable};
use super::forwarding::grants::GrantedActor;
use super::ref_counting::{TypedActorId, WireRef};
use super::{Association, MAX_ACTORS, TOO_MANY_ACTORS};
use crate::refs::{AnyActor, Watcher, WatcherId};
use crate::remote::wire::ExportId;
use crate::signal::{StopReason, Terminated};

/// The maximum length of an actor path in a reference, in bytes. It allows about ten names.
pub(in crate::remote) const MAX_PATH_LEN: usize = 4_096;
pub(in crate::remote) const PATH_TOO_LONG: &str = "the path of a referenced actor exceeds 4 KiB";

/// Precedes the path of a reference that stands for the key of a sharded actor.
pub(in crate::remote) const SHARDED_PREFIX: &str = "sharded:";

impl Association {
    /// Returns the wire form of `actor`. Unless the actor lives on the peer, this exports it, which
    /// allows the peer to send messages to it.
    pub(in crate::remote) fn encode_ref(
        self: &Arc<Self>,
        actor: &dyn Exportable,
    ) -> Result<WireRef, &'static str> {
        // The actor's node, or one that routes to a sharded actor, narrows the reference again.
        if let Some(export_id) = self.send_back(actor) {
            return Ok(WireRef::ReceiverHosted(export_id));
        }

        let prefix = if actor.original().is_sharded() {
            SHARDED_PREFIX
        } else {
            ""
        };
        let path = [prefix, actor.port().path().as_str()].concat();
        if path.len() > MAX_PATH_LEN {
            return Err(PATH_TOO_LONG);
        }

        let export_id = self.export(actor)?;
        Ok(WireRef::SenderHosted(export_id, path, actor.fingerprint()))
    }

    /// Returns the peer's export ID for one of its own actors, and counts the reference as sent.
    fn send_back(self: &Arc<Self>, actor: &dyn Exportable) -> Option<ExportId> {
        let hop = actor.remote_target()?.direct()?;

        // The message could overtake a claim, and the peer would not know the ID yet.
        if !Arc::ptr_eq(&hop.association, self) || hop.import.is_being_claimed() {
            return None;
        }

        self.imports.lock().record_ref_sent_back(&hop.import)
    }

    /// Counts a reference to `actor` as sent, and returns its export ID.
    fn export(self: &Arc<Self>, actor: &dyn Exportable) -> Result<ExportId, &'static str> {
        let id = TypedActorId::of(actor);
        if let Some(export_id) = self.exports.lock().reexport(&id) {
            return Ok(export_id);
        }

        let granted = self.grant(actor);

        let mut exports = self.exports.lock();
        if let Some(exported_meanwhile) = exports.reexport(&id) {
            return Ok(exported_meanwhile);
        }

        if exports.len() >= MAX_ACTORS {
            return Err(TOO_MANY_ACTORS);
        }

        let number = match &granted {
            Some(granted) => granted.number,
            None => exports
                .number_of(id.actor)
                .unwrap_or_else(|| self.new_number(actor.original())),
        };
        let export_id = exports.new_id(number);
        let watcher_id = self.insert_export(&mut exports, export_id, actor, granted);
        drop(exports);

        self.watch_export(export_id, actor, watcher_id);
        Ok(export_id)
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

    /// Adds an export of `actor` to the locked table, and returns the ID under which the caller
    /// must [watch](Self::watch_export) it.
    pub(super) fn insert_export(
        self: &Arc<Self>,
        exports: &mut ExportTable,
        export_id: ExportId,
        actor: &dyn Exportable,
        granted: Option<Arc<GrantedActor>>,
    ) -> WatcherId {
        let watcher_id = self.watcher_id(self.environment.next_id());
        let queue = actor.inbound_queue(self, export_id);
        exports.insert(export_id, Export::new(actor, watcher_id, queue, granted));
        watcher_id
    }

    /// Ends the export when its actor terminates.
    pub(super) fn watch_export(
        self: &Arc<Self>,
        export_id: ExportId,
        actor: &dyn Exportable,
        id: WatcherId,
    ) {
        let association = Arc::downgrade(self);
        let callback = Box::new(move |terminated: Terminated| {
            handle_export_terminated(&association, export_id, terminated.reason);
        });

        actor.port().watch(Watcher { id, callback });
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
