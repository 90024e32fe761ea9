//! [`Line`]: what references, replies and messages share that go to one other node.

pub(super) mod barrier;
pub(super) mod command;
pub(super) mod draining;
pub(super) mod exports;
pub(super) mod imports;
pub(super) mod inbound_asks;
mod metadata;
pub(super) mod outbound_asks;
pub(super) mod references;
pub(super) mod reply;
pub(super) mod scope;
pub(super) mod send_buffer;
pub(super) mod trace;

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use greenroom_machine::NodeName;
use tokio::sync::mpsc::UnboundedSender;

use super::connection::Channel;
use super::connection::instance::Instance;
use super::flow_control;
use super::session::DeliveryOutcome;
use super::wire::{Descriptor, ExportId, Header, Packet, StopMode, decode_batch};
use crate::dead_letters::{DeadLetterReason, Recipient};
use crate::environment::Environment;
use crate::id::ActorId;
use crate::refs::{AskError, WatcherId};
use crate::signal::StopReason;
use crate::sync::Mutex;
use barrier::DropBarrier;
use command::LinkCommand;
use exports::{AnyInboundQueue, Export, ExportTable};
use imports::{Import, ImportTable};
use inbound_asks::InboundAsks;
use outbound_asks::OutboundAsks;
use reply::{WireReply, WireStopReason};
use scope::{CodecScope, Message};
use trace::TracePropagator;

/// What a line is for, and what the other node may do over it.
#[derive(Clone)]
pub(super) struct AssociationConfig {
    /// The other node.
    pub(super) peer_name: NodeName,
    pub(super) channel: Channel,
    /// Whether it may end actors, and start those of registered types.
    pub(super) is_trusted: bool,
    /// How spans are known there.
    pub(super) trace_propagator: Option<Arc<TracePropagator>>,
}

impl AssociationConfig {
    /// The most places that an actor has for messages over such a line.
    pub(super) const fn max_window(&self) -> u64 {
        match self.channel {
            Channel::Main => flow_control::MAX_WINDOW,
            Channel::Control => flow_control::INITIAL_WINDOW,
        }
    }

    /// The most bytes of a message.
    pub(super) const fn max_message_size(&self) -> u64 {
        match self.channel {
            Channel::Main => flow_control::MAX_MESSAGE_SIZE,
            Channel::Control => flow_control::MAX_SMALL_PAYLOAD_SIZE,
        }
    }
}

/// One end of the way to another node.
pub(super) struct Association {
    pub(super) environment: Arc<Environment>,
    pub(super) config: AssociationConfig,
    /// To who drives the session. What waits there is bounded by the places that the other node has
    /// granted, and by the asks that wait there for answers.
    commands: UnboundedSender<LinkCommand>,
    /// The process with which the session was last established.
    pub(super) peer_instance: Mutex<Option<Instance>>,
    pub(super) exports: Mutex<ExportTable>,
    pub(super) outbound_asks: OutboundAsks,
    pub(super) inbound_asks: InboundAsks,
    pub(super) imports: Mutex<ImportTable>,
    /// One for all references that lead nowhere, of which the other node can make up any number.
    pub(super) dead_import: OnceLock<Arc<Import>>,
    /// What the other node had sent before it left, where actors have not taken it yet.
    draining_queues: Mutex<Vec<Weak<dyn AnyInboundQueue>>>,
}

impl Association {
    pub(super) fn new(
        environment: &Arc<Environment>,
        config: AssociationConfig,
        commands: UnboundedSender<LinkCommand>,
    ) -> Arc<Self> {
        // Also a system without an actor of its own needs its alarms: its senders wait.
        environment.runtime();
        let mut seed = [0; 32];
        for chunk in seed.chunks_mut(8) {
            chunk.copy_from_slice(&environment.random().to_le_bytes());
        }
        Arc::new(Self {
            environment: Arc::clone(environment),
            config,
            commands,
            peer_instance: Mutex::default(),
            exports: Mutex::new(ExportTable::new(seed)),
            outbound_asks: OutboundAsks::new(environment.random()),
            inbound_asks: InboundAsks::default(),
            imports: Mutex::default(),
            dead_import: OnceLock::new(),
            draining_queues: Mutex::default(),
        })
    }

    pub(super) fn send(self: &Arc<Self>, packet: Packet) {
        if let Err(unsent) = self.send_command(LinkCommand::Send(packet)) {
            self.fail_unsent(unsent);
        }
    }

    /// Counts as lost what the link was to send, and never will. Gives anything else back.
    pub(super) fn fail_unsent(self: &Arc<Self>, command: LinkCommand) -> Option<LinkCommand> {
        let packet = match command {
            LinkCommand::Send(packet) => packet,
            LinkCommand::BatchReady(import) => import.take_packet()?,
            other => return Some(other),
        };
        self.handle_undelivered(&packet, DeliveryOutcome::Unreachable);
        None
    }

    /// Tells the link something, or gives it back where that has ended.
    pub(super) fn send_command(&self, command: LinkCommand) -> Result<(), LinkCommand> {
        self.commands.send(command).map_err(|unsent| unsent.0)
    }

    /// Whether nobody drives it any more.
    pub(super) fn is_closed(&self) -> bool {
        self.commands.is_closed()
    }

    /// Waits until nobody does.
    pub(super) async fn closed(&self) {
        self.commands.closed().await;
    }

    /// Hands out what the other node had sent before it left.
    pub(super) fn take_draining_queues(&self) -> Vec<Weak<dyn AnyInboundQueue>> {
        std::mem::take(&mut *self.draining_queues.lock())
    }

    /// How many actors the other node may write to.
    #[cfg(test)]
    pub(super) fn export_count(&self) -> usize {
        self.exports.lock().len()
    }

    pub(super) fn watcher_id(&self, id: ActorId) -> WatcherId {
        WatcherId::new(&self.environment, id)
    }

    /// Sends an answer back.
    pub(super) fn send_reply<R: Message>(
        self: &Arc<Self>,
        reply_id: u64,
        result: Result<R, AskError>,
    ) {
        // Replies in it have to leave before they are dropped.
        let reply = WireReply::from(result);
        let (body, scope) = CodecScope::new(self).encode(&reply);
        let descriptors = scope.descriptors;
        let header = Header::Reply(reply_id);
        self.send(match body {
            Ok(body) => {
                self.mark_replies_sent(&descriptors);
                Packet {
                    descriptors: descriptors.into_iter().collect(),
                    ..Packet::new(header, body.into())
                }
            }
            Err(error) => {
                tracing::error!(%error, "an answer to another node can't be written");
                self.rollback_descriptors(&descriptors, None);
                self.no_reply_packet(header)
            }
        });
    }

    /// Stands for an answer that is not sent.
    pub(super) fn no_reply_packet(self: &Arc<Self>, header: Header) -> Packet {
        let (body, _) = CodecScope::new(self).encode(&WireReply::<()>::NoReply);
        Packet::new(header, body.map(Bytes::from).unwrap_or_default())
    }

    /// Records `count` messages to or from the peer as dead letters.
    pub(super) fn record_lost(&self, recipient: &Recipient, reason: &DeadLetterReason, count: u64) {
        let (dead_letters, node) = (&self.environment.dead_letters, &self.config.peer_name);
        dead_letters.record_many(node.as_str(), recipient, reason, count);
    }

    /// Refuses messages to an actor that is not there.
    pub(super) fn reject_batch(self: &Arc<Self>, batch: &[u8]) {
        for (message, _) in decode_batch(batch) {
            self.reject_descriptors(&scope::peek_descriptors(message.body), &AskError::Stopped);
            self.record_lost(&Recipient::unknown(), &DeadLetterReason::Lost, 1);
        }
    }

    /// Something has come that is no message to an actor.
    pub(super) fn handle_packet(self: &Arc<Self>, packet: &Packet) {
        match packet.header {
            Header::Reply(reply_id) => match self.outbound_asks.remove(reply_id) {
                Some(slot) => slot.complete(self, &packet.body),
                None => self
                    .reject_descriptors(&scope::peek_descriptors(&packet.body), &AskError::NoReply),
            },
            Header::Credit(export_id, grant) => {
                let actor = self.imports.lock().get(&export_id);
                actor.inspect(|actor| actor.apply_grant(grant));
            }
            Header::Terminated(export_id) => {
                let reason = postcard::from_bytes(&packet.body).unwrap_or(WireStopReason::Stopped);
                self.handle_terminated(export_id, &reason.into());
            }
            Header::Watch(export_id) => {
                let queue = self.exports.lock().queue(&export_id);
                if queue.is_none() {
                    self.send_terminated(export_id, StopReason::Stopped);
                }
            }
            Header::Stop(export_id, mode) => self.handle_stop(&export_id, mode),
            Header::Release(export_id, counts) => {
                self.exports.lock().apply_release(&export_id, counts);
                self.release_export(export_id);
            }
            Header::DecodeFailed => {
                let body = postcard::from_bytes::<(WireReply<()>, Vec<Descriptor>)>(&packet.body);
                if let Ok((reply, descriptors)) = body {
                    let error = Result::from(reply).err();
                    self.rollback_descriptors(&descriptors, error.as_ref());
                }
            }
            // They go other ways.
            Header::Messages { .. } | Header::Fragment(_) => {}
        }
    }

    /// Ends an actor of this node, if the other one may do that: at once, or after all that it was
    /// sent before.
    fn handle_stop(&self, export_id: &ExportId, mode: StopMode) {
        let queue = self.exports.lock().queue(export_id);
        // The directory is there for all nodes.
        let may_stop = self.config.is_trusted && *export_id != ExportId::DIRECTORY;
        let Some(queue) = queue.filter(|_| may_stop) else {
            return tracing::warn!(node = %self.config.peer_name, "it may not end that actor");
        };
        match mode {
            StopMode::Kill => queue.stop(mode),
            StopMode::Graceful => {
                let target = Arc::clone(&queue);
                queue.hold_barrier(&DropBarrier::new(move || target.stop(mode)));
            }
        }
    }

    pub(super) fn send_terminated(self: &Arc<Self>, export_id: ExportId, reason: StopReason) {
        let body = postcard::to_stdvec(&WireStopReason::from(reason)).unwrap_or_default();
        self.send(Packet::new(Header::Terminated(export_id), body.into()));
    }

    /// An actor of the other node has ended. Each of its watchers is told after all that has come
    /// from there for it.
    fn handle_terminated(self: &Arc<Self>, export_id: ExportId, reason: &StopReason) {
        let actor = self.imports.lock().remove(&export_id);
        let Some(actor) = actor else { return };
        for (watcher, notify) in actor.terminate(reason) {
            let terminated = actor.terminated_signal(reason.clone());
            let barrier = DropBarrier::new(move || notify(terminated));
            let queues = self.exports.lock().queues_for(watcher);
            queues.iter().for_each(|queue| queue.hold_barrier(&barrier));
        }
    }

    /// A parcel was not taken, as far as is known.
    pub(super) fn handle_undelivered(self: &Arc<Self>, packet: &Packet, outcome: DeliveryOutcome) {
        let error = match outcome {
            DeliveryOutcome::Unreachable => AskError::Unreachable,
            DeliveryOutcome::Unknown => AskError::NodeLost,
        };
        self.rollback_descriptors(&packet.descriptors, Some(&error));
        let export_id = match packet.header {
            Header::Messages { to, .. } => to,
            Header::Watch(export_id) => {
                return self.handle_terminated(export_id, &StopReason::NodeLost);
            }
            _ => return,
        };
        let recipient = packet.recipient.clone();
        let recipient = recipient.unwrap_or_else(|| Arc::new(Recipient::unknown()));
        let actor = self.imports.lock().get(&export_id);
        // Else it has ended, and so have the places there.
        if let Some(actor) = actor.filter(|actor| Arc::ptr_eq(&actor.recipient, &recipient)) {
            actor.refund(packet.message_count, packet.body_len);
        }
        let reason = match outcome {
            DeliveryOutcome::Unreachable => DeadLetterReason::Unreachable,
            DeliveryOutcome::Unknown => DeadLetterReason::NodeLost,
        };
        self.record_lost(&recipient, &reason, packet.message_count.into());
    }

    /// Lets all wait who write there, or go on.
    pub(super) fn set_backpressure(&self, is_backpressured: bool) {
        let imports = self.imports.lock().to_vec();
        imports
            .iter()
            .for_each(|actor| actor.set_backpressure(is_backpressured));
    }

    /// The other node may write to nobody any more. Hands out the ways that it had.
    fn clear_exports(&self) -> Vec<Arc<dyn AnyInboundQueue>> {
        let (exports, queues) = self.exports.lock().remove_all();
        exports.iter().for_each(Export::unwatch);
        queues
    }

    /// The other node is gone, and with it all that was awaited from there or not yet written. If
    /// it `is_lost`, so is what it has not handled.
    pub(super) fn close(self: &Arc<Self>, unsent: impl Iterator<Item = Packet>, is_lost: bool) {
        unsent.for_each(|packet| self.handle_undelivered(&packet, DeliveryOutcome::Unreachable));
        // First: whoever learns of it may look the node up again at once.
        self.inbound_asks.record_peer_loss();
        self.outbound_asks.fail_all(&AskError::NodeLost);
        if is_lost {
            // It counts that itself, if it is still there, and may come back and say more.
            self.clear_exports()
                .into_iter()
                .for_each(AnyInboundQueue::discard);
        } else {
            // References in messages that wait still lead home.
            let association = Arc::clone(self);
            let barrier = DropBarrier::new(move || drop(association.clear_exports()));
            let queues = self.exports.lock().queues();
            queues.iter().for_each(|queue| queue.hold_barrier(&barrier));
            self.draining_queues
                .lock()
                .extend(queues.iter().map(Arc::downgrade));
        }
        let imports = self.imports.lock().remove_all();
        for actor in imports {
            for (_, notify) in actor.terminate(&StopReason::NodeLost) {
                notify(actor.terminated_signal(StopReason::NodeLost));
            }
            if is_lost {
                self.record_lost(
                    &actor.recipient,
                    &DeadLetterReason::NodeLost,
                    actor.in_flight(),
                );
            }
        }
    }
}
