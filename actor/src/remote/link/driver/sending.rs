//! What a link sends, as far as the other side takes it.

use std::sync::Arc;

use greenroom_machine::Machine;

use super::Link;
use crate::remote::inbound::barrier::DropBarrier;
use crate::remote::link::command::LinkCommand;
use crate::remote::session::Input;
use crate::remote::wire::{Header, Packet};

impl Link {
    pub(super) fn send(&mut self, mut packet: Packet) {
        if matches!(packet.header, Header::Terminated(_)) && !self.fragmenter.is_empty() {
            // It comes after all that the actor has said.
            let association = Arc::clone(&self.association);
            let barrier = DropBarrier::new(move || {
                drop(association.send_command(LinkCommand::SendDeferred(packet)))
            });
            return self.fragmenter.hold_barrier(&barrier);
        }
        if matches!(packet.header, Header::Reply(_))
            && self.unacked_bytes() > self.config.max_unacked_bytes / 2
        {
            tracing::warn!(
                node = %self.association.config.peer_name,
                "answers are dropped: it asks for more than its connection carries"
            );
            self.association
                .rollback_descriptors(&packet.descriptors, None);
            packet = self.association.no_reply_packet(packet.header);
        }
        packet.enqueued_at_micros = self.now.as_micros() as u64;
        if let Some(packet) = self.fragmenter.enqueue_or_pass(packet) {
            self.session.handle(self.now, Input::Send(packet));
        }
    }

    /// Writes the next part of a long body, if there is one and room for it.
    pub(super) fn write_next_fragment(&mut self) -> bool {
        let has_capacity = self
            .connection
            .as_ref()
            .is_some_and(|connection| connection.has_capacity());
        let fragment = if has_capacity {
            self.fragmenter.pop()
        } else {
            None
        };
        let fragment =
            fragment.map(|fragment| self.session.handle(self.now, Input::Send(fragment)));
        fragment.is_some()
    }

    /// The bytes that wait here until the other side has taken them.
    fn unacked_bytes(&self) -> u64 {
        let queued_command_bytes = self.commands.len() as u64 * size_of::<LinkCommand>() as u64;
        self.session.unacked_bytes() + self.fragmenter.queued_bytes() + queued_command_bytes
    }

    /// Lets senders wait where the other side takes less than they write, and gives it up where it
    /// asks for ever more and takes nothing.
    pub(super) fn update_backpressure(&mut self) {
        let unacked_bytes = self.unacked_bytes();
        let threshold = self.config.backpressure_threshold;
        let is_backpressured = unacked_bytes
            > if self.is_backpressured {
                threshold / 2
            } else {
                threshold
            };
        if is_backpressured != self.is_backpressured {
            self.is_backpressured = is_backpressured;
            self.association.set_backpressure(is_backpressured);
        }
        if unacked_bytes > self.config.max_unacked_bytes {
            let reason = "it does not take what it asks for";
            self.session
                .handle(self.now, Input::ProtocolViolation(reason));
        }
    }
}
