//! [`RemoteRef`]: the implementation behind an `ActorRef` to an actor on another node.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use greenroom_resilience::logging;

use super::association::Association;
use super::association::batcher::OutgoingMessage;
use super::association::codec_scope::{CodecScope, EncodedBody, Message};
use super::association::command::LinkCommand;
use super::association::hop::Hop;
use super::association::imports::ActorInfo;
use super::association::target::Target;
use super::wire::{BatchEntry, Descriptor, ExportId, MessageMetadata, StopMode};
use crate::codec::CodecError;
use crate::dead_letters::Recipient;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Undelivered, Watcher, WatcherId};
use crate::trace::Cause;

/// The sending side of a reference to a remote actor.
pub(in crate::remote) struct RemoteRef {
    target: Target,
    /// Whether messages are retransmitted after a reconnect.
    is_reliable: bool,
    /// The first encoding error, which a stream passes on to its consumer.
    encode_error: OnceLock<String>,
}

impl RemoteRef {
    pub(in crate::remote) const fn new(target: Target) -> Self {
        Self {
            target,
            is_reliable: false,
            encode_error: OnceLock::new(),
        }
    }

    /// Encodes and sends a message for which credit is already reserved.
    fn encode_and_send<M: Message>(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        let attachment = envelope.attachment.as_ref();
        let sent = self.target.send_reserved(&mut |hop| {
            let (body, scope) = self.scope(hop, attachment).encode(&envelope.message);
            self.send(hop, body, &scope, attachment)
        });

        match sent {
            Ok(()) => Ok(()),
            Err(reason) => Err(Refused { envelope, reason }.into()),
        }
    }

    /// Creates the scope in which a message is encoded.
    fn scope(&self, hop: &Hop, attachment: Option<&Arc<dyn Attachment>>) -> Box<CodecScope> {
        let mut scope = CodecScope::new(&hop.association);
        scope.attachment = attachment.cloned();

        let tracer = &hop.association.environment.tracer;
        // A message that was relayed or buffered keeps the context of its original sender.
        let trace = match attachment.and_then(|attachment| attachment.cause()) {
            Some(Cause::Detached(trace)) => Some(*trace),
            Some(Cause::Local(span)) => tracer.context_of(span),
            None => tracer.current(),
        };
        scope.descriptors.extend(trace.map(Descriptor::Trace));

        let deadline = attachment.and_then(|attachment| attachment.deadline(self.environment()));
        if let Some(deadline) = deadline {
            let micros = u64::try_from(deadline.remaining().as_micros()).unwrap_or(u64::MAX);
            scope.descriptors.push_back(Descriptor::Deadline(micros));
        }

        scope
    }

    /// Sends an encoded message, or releases its reservation if encoding failed.
    fn send(
        &self,
        hop: &Hop,
        body: Result<EncodedBody, CodecError>,
        scope: &CodecScope,
        attachment: Option<&Arc<dyn Attachment>>,
    ) -> Result<(), RefusalReason> {
        let body = match body {
            Ok(body) => body,
            Err(error) => {
                logging::error!(target = %self.path(), %error, "failed to encode a remote message");
                self.encode_error.get_or_init(|| error.to_string());
                hop.association
                    .rollback_descriptors(&scope.descriptors, None);
                hop.import.release(&mut Reservation::Granted);
                return Err(RefusalReason::Unprocessable);
            }
        };

        hop.association.mark_replies_sent(&scope.descriptors);

        let metadata = attachment.map(|attachment| {
            MessageMetadata::new(&**attachment, scope.ask_reply_id, self.environment())
        });
        let message = OutgoingMessage {
            entry: BatchEntry {
                metadata,
                body: &body,
            },
            descriptors: &scope.descriptors,
            is_reliable: self.is_reliable,
        };

        let notify_link = || {
            hop.association
                .send_command(LinkCommand::BatchReady(Arc::clone(&hop.import)))
        };
        if let Some(Err(unsent)) = hop.import.enqueue(&message, notify_link) {
            hop.association.fail_unsent(unsent);
        }

        Ok(())
    }

    /// Cancels a watch of the same actor through a reference with another message type.
    fn unwatch_siblings(&self, watcher: WatcherId) {
        // A callback must not be dropped under the lock, because it may hold a reference.
        for sibling in self.target.siblings() {
            sibling.unwatch(watcher);
        }
    }
}

impl<M: Message> Deliver<M> for RemoteRef {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        match self.target.reserve() {
            Ok(()) => self.encode_and_send(envelope),
            Err(reason) => Err(Refused { envelope, reason }.into()),
        }
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.target.poll_reserve(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        if *reservation != Reservation::Granted {
            return self.push(envelope);
        }

        *reservation = Reservation::Idle;
        self.encode_and_send(envelope)
    }

    fn release(&self, reservation: &mut Reservation) {
        self.target.release(reservation);
    }

    fn reliable(&self) -> Option<Arc<dyn Deliver<M>>> {
        let mut reliable = Self::new(self.target.clone());
        reliable.is_reliable = true;
        Some(Arc::new(reliable))
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn encode_error(&self) -> Option<&str> {
        self.encode_error.get().map(String::as_str)
    }
}

impl AnyActor for RemoteRef {
    fn id(&self) -> ActorId {
        self.target.import().id
    }

    fn owner_id(&self) -> ActorId {
        self.target.import().id
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self
    }

    fn path(&self) -> ActorPath {
        self.target.import().recipient.path.clone()
    }

    fn remote_target(&self) -> Option<&dyn Any> {
        Some(&self.target)
    }

    fn is_sharded(&self) -> bool {
        self.target.import().is_sharded
    }

    fn is_reachable(&self) -> bool {
        self.target.is_reachable()
    }

    fn peer_name(&self) -> Option<&str> {
        self.target.node_name()
    }

    fn environment(&self) -> &Arc<Environment> {
        self.target.environment()
    }

    fn stop(self: Arc<Self>) {
        self.target.stop(StopMode::Graceful);
    }

    fn kill(self: Arc<Self>) {
        self.target.stop(StopMode::Kill);
    }

    fn restart(self: Arc<Self>) {
        self.target.stop(StopMode::Restart);
    }

    fn is_stopped(&self) -> bool {
        self.target.import().is_terminated()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    /// Returns 1 if a send would have to wait and 0 otherwise, as a stand-in for the remote actor's
    /// mailbox length, which is unknown on this node.
    fn utilization(&self) -> f64 {
        if self.target.reserve().is_err() {
            return 1.0;
        }

        self.target.release(&mut Reservation::Granted);
        0.0
    }

    fn watch(&self, watcher: Watcher) {
        self.unwatch_siblings(watcher.id);
        self.target.import().watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.unwatch_siblings(watcher);
        self.target.import().unwatch(watcher);
    }

    fn watch_needs_strong_ref(&self) -> bool {
        true
    }
}

impl Association {
    /// Returns a reference to the peer's directory.
    pub(super) fn directory<M: Message>(self: &Arc<Self>) -> ActorRef<M> {
        let info = ActorInfo::untyped(Recipient {
            path: ActorPath::root("directory"),
            message_type: "DirectoryMsg",
            // Each request is an ask, so its caller gets the error.
            is_loss_tolerant: true,
        });
        let hop = self.import(ExportId::DIRECTORY, info, None);
        let hop = hop.expect("the limit does not apply to the directory");

        ActorRef::new(Arc::new(RemoteRef::new(Target::Direct(hop))))
    }
}
