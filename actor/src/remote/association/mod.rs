//! [`Association`]: the state shared by all references, replies and messages for one peer.

pub(super) mod any_ref;
mod attachment_metadata;
pub(super) mod batcher;
pub(super) mod codec_scope;
pub(super) mod command;
pub(super) mod draining_queues;
pub(super) mod drop_barrier;
pub(super) mod exporting;
pub(super) mod exports;
pub(super) mod forwarding;
pub(super) mod hop;
pub(super) mod importing;
pub(super) mod imports;
pub(super) mod inbound_asks;
pub(super) mod outbound_asks;
pub(super) mod ref_counting;
mod remembered;
pub(super) mod target;
pub(super) mod wire_reply;

use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use greenroom_machine::NodeName;
use greenroom_resilience::logging;
use tokio::sync::mpsc::UnboundedSender;

use super::connection::Channel;
use super::connection::node_instance::Instance;
use super::flow_control;
use super::session::DeliveryOutcome;
use super::wire::{Descriptor, ExportId, Header, Packet, StopMode, decode_batch};
use crate::dead_letters::{DeadLetterReason, Recipient};
use crate::environment::Environment;
use crate::id::ActorId;
use crate::refs::{AskError, WatcherId};
use crate::signal::StopReason;
use crate::sync::Mutex;
use codec_scope::{CodecScope, Message};
use command::LinkCommand;
use drop_barrier::DropBarrier;
use exports::{AnyInboundQueue, Export, ExportTable};
use forwarding::Forwarding;
use forwarding::introductions::Host;
use imports::{Import, ImportTable};
use inbound_asks::InboundAsks;
use outbound_asks::OutboundAsks;
use wire_reply::{WireReply, WireStopReason};

/// The maximum size of an association's export table, and of its import table. Each slow actor can
/// use 1 MiB of buffer on both nodes.
pub(super) const MAX_ACTORS: usize = 200_000;

/// The size of the export table from which no more members of groups and listings are announced.
/// They stay for long, and must leave room for lookups and for the references in other messages.
const MAX_ACTORS_FOR_MEMBERS: usize = 150_000;

/// The error for a reference that exceeds [`MAX_ACTORS`].
const TOO_MANY_ACTORS: &str = "the limit of 200,000 actor references for this peer is reached";

/// The peer and channel of an association, and the peer's permissions.
#[derive(Clone)]
pub(super) struct AssociationConfig {
    pub(super) peer_name: NodeName,
    pub(super) channel: Channel,
    /// Whether the peer may stop local actors and spawn actors of registered types.
    pub(super) is_trusted: bool,
    pub(super) forwarding: Weak<Forwarding>,
}

impl AssociationConfig {
    /// Returns the maximum flow control window of one actor, in messages.
    pub(super) const fn max_window(&self) -> u64 {
        match self.channel {
            Channel::Main => flow_control::MAX_WINDOW,
            Channel::Control => flow_control::CONTROL_WINDOW,
        }
    }

    /// Returns the maximum size of an encoded message, in bytes.
    pub(super) const fn max_message_size(&self) -> u64 {
        match self.channel {
            Channel::Main => flow_control::MAX_MESSAGE_SIZE,
            Channel::Control => flow_control::MAX_SMALL_PAYLOAD_SIZE,
        }
    }
}

/// How an association has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Closure {
    /// The session was closed in an orderly way. Received messages are still delivered.
    Graceful,
    /// The peer was lost. Unhandled messages in both directions become dead letters.
    PeerLost,
}

/// The local state of one channel to a peer: export and import tables, and pending asks.
pub(super) struct Association {
    pub(super) environment: Arc<Environment>,
    pub(super) config: AssociationConfig,
    /// Commands for the link task. The queue is bounded in practice by the credit that the peer has
    /// granted and by the number of its pending asks.
    commands: UnboundedSender<LinkCommand>,
    /// The peer process with which the session was last established.
    pub(super) peer_instance: Mutex<Option<Instance>>,
    /// That process as the host of forwarded references, if it takes part in forwarding.
    host: Mutex<Option<Arc<Host>>>,
    /// The address at which this node has last reached the peer, if it has dialed.
    pub(super) dialed_address: Mutex<Option<String>>,
    /// The version of the protocol in that session.
    pub(super) protocol_version: AtomicU16,
    /// Since when the link has waited for an acknowledgment, in microseconds of the system's
    /// uptime, or `u64::MAX`.
    pub(super) waiting_since_micros: AtomicU64,
    pub(super) exports: Mutex<ExportTable>,
    pub(super) outbound_asks: OutboundAsks,
    pub(super) inbound_asks: InboundAsks,
    pub(super) imports: Mutex<ImportTable>,
    /// The queues that still hold messages after the peer has left.
    draining_queues: Mutex<Vec<Weak<dyn AnyInboundQueue>>>,
}

impl Association {
    pub(super) fn new(
        environment: &Arc<Environment>,
        config: AssociationConfig,
        commands: UnboundedSender<LinkCommand>,
    ) -> Arc<Self> {
        // Start the timers even if the system has no actors: blocked senders need timeouts.
        environment.runtime();

        Arc::new(Self {
            environment: Arc::clone(environment),
            config,
            commands,
            peer_instance: Mutex::default(),
            host: Mutex::default(),
            dialed_address: Mutex::default(),
            protocol_version: AtomicU16::new(0),
            waiting_since_micros: AtomicU64::new(u64::MAX),
            exports: Mutex::new(ExportTable::new(random_seed(environment))),
            outbound_asks: OutboundAsks::new(environment.random()),
            inbound_asks: InboundAsks::default(),
            imports: Mutex::default(),
            draining_queues: Mutex::default(),
        })
    }

    pub(super) fn send(self: &Arc<Self>, packet: Packet) {
        if let Err(unsent) = self.send_command(LinkCommand::Send(packet)) {
            self.fail_unsent(unsent);
        }
    }

    /// Reports the packet of a send command that will never run as undelivered. Returns any other
    /// command unchanged.
    pub(super) fn fail_unsent(self: &Arc<Self>, command: LinkCommand) -> Option<LinkCommand> {
        let packet = match command {
            LinkCommand::Send(packet) => packet,
            LinkCommand::BatchReady(import) => import.take_packet()?,
            other => return Some(other),
        };

        self.handle_undelivered(&packet, DeliveryOutcome::Unreachable);
        None
    }

    /// Sends `command` to the link task, or returns it if the task has ended.
    pub(super) fn send_command(&self, command: LinkCommand) -> Result<(), LinkCommand> {
        self.commands.send(command).map_err(|unsent| unsent.0)
    }

    /// Returns `true` if the link task has ended.
    pub(super) fn is_closed(&self) -> bool {
        self.commands.is_closed()
    }

    /// Waits until the link task has ended.
    pub(super) async fn closed(&self) {
        self.commands.closed().await;
    }

    /// Takes the queues that still held messages when the peer left.
    pub(super) fn take_draining_queues(&self) -> Vec<Weak<dyn AnyInboundQueue>> {
        std::mem::take(&mut *self.draining_queues.lock())
    }

    /// Returns the number of exported actors, including the directory.
    #[cfg(test)]
    pub(super) fn export_count(&self) -> usize {
        self.exports.lock().len()
    }

    pub(super) fn watcher_id(&self, id: ActorId) -> WatcherId {
        WatcherId::new(&self.environment, id)
    }

    /// Sends the result of an ask to the peer.
    pub(super) fn send_reply<R: Message>(
        self: &Arc<Self>,
        reply_id: u64,
        result: Result<R, AskError>,
    ) {
        // Keep the value alive until any `Reply` inside it has been marked as sent.
        let reply = WireReply::new(result, self.protocol_version.load(Ordering::Relaxed));
        let (body, scope) = CodecScope::new(self).encode(&reply);
        let descriptors = scope.descriptors;
        let header = Header::Reply(reply_id);

        let packet = match body {
            Ok(body) => {
                self.mark_replies_sent(&descriptors);
                Packet {
                    descriptors: descriptors.into_iter().collect(),
                    ..Packet::new(header, body.into())
                }
            }
            Err(error) => {
                logging::error!(%error, "failed to encode a reply to a peer; sending `NoReply`");
                self.rollback_descriptors(&descriptors, None);
                self.no_reply_packet(header)
            }
        };

        self.send(packet);
    }

    /// Builds a `NoReply` packet to send in place of a reply that cannot be sent.
    pub(super) fn no_reply_packet(self: &Arc<Self>, header: Header) -> Packet {
        let (body, _) = CodecScope::new(self).encode(&WireReply::<()>::NoReply);
        Packet::new(header, body.map(Bytes::from).unwrap_or_default())
    }

    /// Records `count` messages to or from the peer as dead letters.
    pub(super) fn record_lost(&self, recipient: &Recipient, reason: &DeadLetterReason, count: u64) {
        let dead_letters = &self.environment.dead_letters;
        let node = &self.config.peer_name;
        dead_letters.record_many(node.as_str(), recipient, reason, count);
    }

    /// Rejects a batch for an unknown export: fails its asks and records dead letters.
    pub(super) fn reject_batch(self: &Arc<Self>, export_id: ExportId, batch: &[u8]) {
        let recipient = self.exports.lock().terminated(export_id);
        let recipient = recipient.unwrap_or_else(|| Arc::new(Recipient::unknown()));

        for (message, _) in decode_batch(batch) {
            let descriptors = codec_scope::peek_descriptors(message.body);
            self.reject_descriptors(&descriptors, &AskError::Stopped);
            self.record_lost(&recipient, &DeadLetterReason::Stopped, 1);
        }
    }

    /// Handles a received packet other than a message batch or a fragment.
    pub(super) fn handle_packet(self: &Arc<Self>, packet: &Packet) {
        match packet.header {
            Header::Reply(reply_id) => match self.outbound_asks.remove(reply_id) {
                Some(slot) => slot.complete(self, &packet.body),
                None => self.reject_descriptors(
                    &codec_scope::peek_descriptors(&packet.body),
                    &AskError::NoReply,
                ),
            },
            Header::Credit(export_id, grant) => {
                let actor = self.imports.lock().get(&export_id);
                if let Some(actor) = actor {
                    actor.apply_grant(grant);
                }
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
            Header::Claim(export_id) => self.handle_claim(export_id, &packet.body),
            Header::Claimed(export_id) => self.handle_claimed(&export_id),
            Header::Flush(export_id, reply_id) => self.handle_flush(&export_id, reply_id),
            Header::Open(export_id) => self.handle_open(&export_id),
            // The dispatcher handles these.
            Header::Messages { .. } | Header::Fragment(_) => {}
        }
    }

    /// Stops, kills or restarts an exported actor if the peer is trusted. A graceful stop takes
    /// effect after the messages received before it; the others take effect immediately.
    fn handle_stop(&self, export_id: &ExportId, mode: StopMode) {
        let queue = self.exports.lock().queue(export_id);

        // The directory serves all peers, so none may stop it.
        let may_stop = self.config.is_trusted && *export_id != ExportId::DIRECTORY;
        let Some(queue) = queue.filter(|_| may_stop) else {
            logging::warn!(
                node = %self.config.peer_name,
                "denied a stop request: the peer is not trusted, or the target is unknown or is \
                 the directory"
            );
            return;
        };

        match mode {
            StopMode::Kill | StopMode::Restart => queue.stop(mode),
            StopMode::Graceful => {
                let target = Arc::clone(&queue);
                queue.hold_barrier(&DropBarrier::new(move || target.stop(mode)));
            }
        }
    }

    pub(super) fn send_terminated(self: &Arc<Self>, export_id: ExportId, reason: StopReason) {
        let body = postcard::to_vec(&WireStopReason::from(reason)).unwrap_or_default();
        self.send(Packet::new(Header::Terminated(export_id), body.into()));
    }

    fn handle_terminated(self: &Arc<Self>, export_id: ExportId, reason: &StopReason) {
        let actor = self.imports.lock().remove_terminated(&export_id);
        if let Some(actor) = actor {
            self.terminate_import(&actor, reason);
        }
    }

    /// Handles the termination of an imported actor. Each watcher is notified only after the
    /// messages that it has already received from the peer are in its mailbox.
    fn terminate_import(&self, actor: &Import, reason: &StopReason) {
        for (watcher, notify) in actor.terminate(reason) {
            let terminated = actor.terminated_signal(reason.clone());
            let barrier = DropBarrier::new(move || notify(terminated));
            let queues = self.exports.lock().queues_for(watcher);
            for queue in &queues {
                queue.hold_barrier(&barrier);
            }
        }
    }

    /// Handles a packet that was not acknowledged: fails its asks, releases its references, refunds
    /// its credit and records its messages as dead letters.
    pub(super) fn handle_undelivered(self: &Arc<Self>, packet: &Packet, outcome: DeliveryOutcome) {
        let error = match outcome {
            DeliveryOutcome::Unreachable => AskError::Unreachable,
            DeliveryOutcome::Unknown => AskError::NodeLost,
        };
        self.rollback_descriptors(&packet.descriptors, Some(&error));

        let export_id = match packet.header {
            Header::Messages { to, .. } => to,
            Header::Watch(export_id) | Header::Claim(export_id) => {
                self.handle_terminated(export_id, &StopReason::NodeLost);
                return;
            }
            _ => return,
        };

        let recipient = packet
            .recipient
            .clone()
            .unwrap_or_else(|| Arc::new(Recipient::unknown()));
        let actor = self.imports.lock().get(&export_id);

        // A different recipient means that the original import is gone, and its credit with it.
        if let Some(actor) = actor.filter(|actor| Arc::ptr_eq(&actor.recipient, &recipient)) {
            actor.refund(packet.message_count, packet.body_len);
        }

        let reason = match outcome {
            DeliveryOutcome::Unreachable => DeadLetterReason::Unreachable,
            DeliveryOutcome::Unknown => DeadLetterReason::NodeLost,
        };
        self.record_lost(&recipient, &reason, packet.message_count.into());
    }

    /// Blocks or unblocks the senders to all imported actors.
    pub(super) fn set_backpressure(&self, is_backpressured: bool) {
        let imports = self.imports.lock().to_vec();
        for actor in &imports {
            actor.set_backpressure(is_backpressured);
        }
    }

    /// Removes all exports and returns their inbound queues.
    fn clear_exports(&self) -> Vec<Arc<dyn AnyInboundQueue>> {
        let (exports, queues) = self.exports.lock().remove_all();
        exports.iter().for_each(Export::unwatch);
        queues
    }

    /// Cleans up after the peer has left or been lost: fails pending asks and `unsent` packets, and
    /// terminates all imports.
    pub(super) fn close(self: &Arc<Self>, unsent: impl Iterator<Item = Packet>, closure: Closure) {
        self.stop_forwarding();

        for packet in unsent {
            self.handle_undelivered(&packet, DeliveryOutcome::Unreachable);
        }

        // Do this first: a caller that sees the failure may look the peer up again immediately.
        self.inbound_asks.record_peer_loss();
        self.outbound_asks.fail_all(&AskError::NodeLost);

        if closure == Closure::PeerLost {
            // If the peer is alive, it counts these as lost too, and may reconnect and send more.
            for queue in self.clear_exports() {
                queue.discard();
            }
        } else {
            // Keep the exports until the queues drain: buffered messages may refer to them.
            let association = Arc::clone(self);
            let barrier = DropBarrier::new(move || drop(association.clear_exports()));
            let queues = self.exports.lock().queues();
            for queue in &queues {
                queue.hold_barrier(&barrier);
            }

            self.draining_queues
                .lock()
                .extend(queues.iter().map(Arc::downgrade));
        }

        let imports = self.imports.lock().remove_all();
        for actor in imports {
            actor.terminate_now(&StopReason::NodeLost);

            if closure == Closure::PeerLost {
                self.record_lost(
                    &actor.recipient,
                    &DeadLetterReason::NodeLost,
                    actor.in_flight(),
                );
            }
        }
    }
}

/// Returns the seed for a generator of secrets.
fn random_seed(environment: &Environment) -> [u8; 32] {
    let mut seed = [0; 32];
    for chunk in seed.chunks_mut(8) {
        chunk.copy_from_slice(&environment.random().to_le_bytes());
    }

    seed
}
