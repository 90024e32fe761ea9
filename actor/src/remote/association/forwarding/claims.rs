//! The packets with which a holder gets an export of its own, and switches to it in order.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::grants::GrantKey;
use crate::refs::AskError;
use crate::refs::reply_slot::ReplySink;
use crate::remote::association::command::LinkCommand;
use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::association::hop::Hop;
use crate::remote::association::imports::{Import, ImportTable};
use crate::remote::association::inbound_asks::RemoteReply;
use crate::remote::association::wire_reply::PendingReply;
use crate::remote::association::{Association, MAX_ACTORS};
use crate::remote::wire::{ExportId, Header, Packet};
use crate::signal::StopReason;

/// The body of a `Claim` packet.
#[derive(Serialize, Deserialize)]
struct Claim {
    fingerprint: u64,
    key: GrantKey,
    start: Start,
}

/// When the host starts to deliver the messages for a claimed export.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Start {
    AtOnce,
    /// After an `Open` packet, because earlier messages went through a relay.
    OnOpen,
}

impl Association {
    /// Adds `import` to the locked table, and asks the peer for the matching export. `relay` is
    /// kept until the peer has answered.
    pub(super) fn claim(
        self: &Arc<Self>,
        imports: &mut ImportTable,
        import: &Arc<Import>,
        relay: Option<Arc<Hop>>,
        start: Start,
    ) -> Hop {
        let origin = import.origin.as_ref().expect("only a grant can be claimed");
        let claim = Claim {
            fingerprint: import.fingerprint,
            key: origin.key,
            start,
        };
        let body = postcard::to_vec(&claim).unwrap_or_default();
        let packet = Packet::new(Header::Claim(import.export_id), body.into());

        import.start_claim(relay);
        imports.insert(import);

        // This is sent under the lock, so that it precedes all messages. If the link has ended, it
        // is about to terminate all imports.
        let _ = self.send_command(LinkCommand::Send(packet));
        Hop::counted(self, Arc::clone(import))
    }

    /// Exports an actor under the ID that the peer has chosen, if the peer has its grant.
    pub(in crate::remote) fn handle_claim(self: &Arc<Self>, export_id: ExportId, body: &[u8]) {
        let claim = postcard::from_bytes::<Claim>(body).ok();
        let redeemed = claim.and_then(|claim| {
            let forwarding = self.config.forwarding.upgrade()?;
            let grants = &forwarding.grants;
            let redeemed = grants.redeem(export_id.number, claim.fingerprint, claim.key)?;
            Some((redeemed, claim.start))
        });

        // The grant of a terminated actor is gone.
        let Some(((granted, actor), start)) = redeemed.filter(|_| self.supports_forwarding())
        else {
            self.send_terminated(export_id, StopReason::Stopped);
            return;
        };

        let mut exports = self.exports.lock();
        if exports.queue(&export_id).is_some() {
            return;
        }

        if exports.len() >= MAX_ACTORS {
            drop(exports);
            self.send_terminated(export_id, StopReason::NodeLost);
            return;
        }

        let earlier = exports.queues_of_same_actor(export_id);
        let watcher_id = self.insert_export(&mut exports, export_id, actor.get(), Some(granted));
        let queue = exports.queue(&export_id).expect("it was just inserted");
        let gate = queue.close_gate();
        if start == Start::OnOpen {
            exports.set_gate(&export_id, Arc::clone(&gate));
        }
        drop(exports);

        // The peer may have sent messages through a reference that it has dropped since.
        for queue in earlier {
            queue.hold_barrier(&gate);
        }

        self.send(Packet::new(Header::Claimed(export_id), Bytes::new()));
        self.watch_export(export_id, actor.get(), watcher_id);
    }

    pub(in crate::remote) fn handle_claimed(&self, export_id: &ExportId) {
        let import = self.imports.lock().get(export_id);
        if let Some(import) = import {
            import.finish_claim();
        }
    }

    /// Starts to deliver the messages of a claimed export.
    pub(in crate::remote) fn handle_open(&self, export_id: &ExportId) {
        let gate = self.exports.lock().take_gate(export_id);

        // A forwarder that has left could not confirm the flush. Its messages may still be here.
        if let Some((gate, granted)) = gate {
            granted.hold_barrier(&gate);
        }
    }

    /// Replies once the peer's earlier messages for `export_id` are in the actor's mailbox, on
    /// whichever node that is.
    pub(in crate::remote) fn handle_flush(self: &Arc<Self>, export_id: &ExportId, reply_id: u64) {
        let Ok(reply) = RemoteReply::new(self, reply_id, self.inbound_asks.loss_count()) else {
            self.send_reply::<()>(reply_id, Err(AskError::Full));
            return;
        };
        let answer = DropBarrier::new(move || Box::new(reply).forward(Ok(())));

        let export = {
            let exports = self.exports.lock();
            exports.queue(export_id).zip(exports.actor(export_id))
        };
        let Some((queue, actor)) = export else { return };

        queue.hold_barrier(&DropBarrier::new(move || {
            if let Some(next) = actor.get().remote_target() {
                next.flush(answer);
            }
        }));
    }
}

/// The reply to a flush only ends the wait, whatever it says.
impl PendingReply for DropBarrier {
    fn mark_sent(&self) {}

    fn is_awaited(&self) -> bool {
        true
    }

    fn complete(&self, _: &Arc<Association>, _: &[u8]) {}

    fn fail(&self, _: AskError) {}
}
