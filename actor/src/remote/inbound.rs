//! [`InboundQueue`]: the way from another node into the mailbox of an actor of this one.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::time::Instant;

use super::association::Association;
use super::association::barrier::DropBarrier;
use super::association::exports::AnyInboundQueue;
use super::association::scope::{CodecScope, Message};
use super::association::trace::TraceAttachment;
use super::flow_control::{Credit, CreditState, FlowControlError, RecvBuffer};
use super::wire::{BatchEntry, ExportId, Header, Packet, StopMode, decode_batch};
use crate::codec::{self, CodecError};
use crate::dead_letters::{DeadLetterReason, Recipient};
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{ActorRef, AnyActor, Undelivered, WatcherId};
use crate::sync::Mutex;

/// Where messages of another node wait for room in a mailbox.
pub(in crate::remote) struct InboundQueue {
    export_id: ExportId,
    association: Arc<Association>,
    actor: Box<dyn ErasedActorRef>,
    buffer: Mutex<RecvBuffer<QueueItem>>,
    delivery: Mutex<DeliveryState>,
    /// How often the other node had been lost before it had this.
    loss_count: u64,
    /// How often it was told to look for room since somebody began to.
    flush_requests: AtomicUsize,
    is_discarded: AtomicBool,
}

/// What is on its way from the buffer into the mailbox.
#[derive(Default)]
struct DeliveryState {
    items: VecDeque<QueueItem>,
    /// The place in the mailbox for the next of them, or in the line before that.
    reservation: Reservation,
}

enum QueueItem {
    Messages(EncodedBatch),
    /// What is done once all before it are in the mailbox.
    Barrier(#[expect(dead_code, reason = "it is done when this is dropped")] Arc<DropBarrier>),
}

/// Messages as they came. Each is read once there is room for it.
struct EncodedBatch {
    /// What is left of it.
    bytes: Bytes,
    /// When they were sent, but for their time on the wire, which nobody knows.
    sent_at: Instant,
    /// How often their node had been lost when they came.
    loss_count: u64,
}

impl InboundQueue {
    pub(in crate::remote) fn new<M: Message>(
        association: &Arc<Association>,
        export_id: ExportId,
        actor: &ActorRef<M>,
    ) -> Arc<Self> {
        // What goes on to a third node is not lost with a connection to that.
        let reliable = actor.inner().reliable();
        let actor = reliable.map_or_else(|| actor.clone(), ActorRef::new);
        Self::from_erased(association, export_id, Box::new(actor))
    }

    fn from_erased(
        association: &Arc<Association>,
        export_id: ExportId,
        actor: Box<dyn ErasedActorRef>,
    ) -> Arc<Self> {
        Arc::new(Self {
            export_id,
            association: Arc::clone(association),
            actor,
            buffer: Mutex::new(RecvBuffer::new(association.config.max_window())),
            delivery: Mutex::default(),
            loss_count: association.inbound_asks.loss_count(),
            flush_requests: AtomicUsize::new(0),
            is_discarded: AtomicBool::new(false),
        })
    }

    /// Moves into the mailbox all that there is room for. Who comes while another one is at it
    /// leaves it to that one.
    fn deliver_all(self: &Arc<Self>) {
        if self.flush_requests.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        // It is called again when there is room.
        let waker = Waker::from(Arc::clone(self));
        let cx = &mut Context::from_waker(&waker);
        loop {
            let mut delivery = std::mem::take(&mut *self.delivery.lock());
            while self.deliver_pending(&mut delivery, cx) {}
            *self.delivery.lock() = delivery;
            if self.flush_requests.fetch_sub(1, Ordering::AcqRel) == 1 {
                return;
            }
        }
    }

    /// Moves those that are in hand, or else have landed, as far as there is room. False when none
    /// are left, or there is no more room.
    fn deliver_pending(&self, delivery: &mut DeliveryState, cx: &mut Context<'_>) -> bool {
        if delivery.items.is_empty() {
            self.buffer.lock().swap_queue(&mut delivery.items);
        }
        if self.is_discarded.load(Ordering::Relaxed) {
            return self.discard_pending(delivery);
        }
        let mut delivered = Credit::ZERO;
        while let Some(item) = delivery.items.front_mut() {
            if let QueueItem::Messages(batch) = item {
                delivered += self.deliver_batch(batch, &mut delivery.reservation, cx);
                if !batch.bytes.is_empty() {
                    break;
                }
            }
            delivery.items.pop_front();
        }
        if delivered == Credit::ZERO {
            return false;
        }
        let should_grant = self.buffer.lock().record_delivered(delivered);
        if should_grant {
            self.send_grant(self.handled_count());
        }
        delivery.items.is_empty()
    }

    /// Moves the messages of a bundle that there is room for, and says how much that was.
    fn deliver_batch(
        &self,
        batch: &mut EncodedBatch,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Credit {
        let mut delivered = Credit::ZERO;
        for (message, size) in decode_batch(&batch.bytes) {
            let Poll::Ready(reserved) = self.reserve(reservation, cx) else {
                break;
            };
            self.actor
                .deliver(self, message, batch, reservation, reserved);
            delivered.add_message(size);
        }
        batch.bytes.advance(delivered.bytes as usize);
        delivered
    }

    /// Reserves a place in the mailbox. One that refuses what it has no room for has this wait all
    /// the same, so that nothing is lost, and its senders as soon as their places are taken.
    fn reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let reserved = self.actor.poll_reserve(reservation, cx);
        if let Poll::Ready(Err(RefusalReason::Full { .. })) = reserved {
            *reservation = Reservation::AlwaysWait;
            return self.actor.poll_reserve(reservation, cx);
        }
        reserved
    }

    /// Drops those that are in hand. False when there were none.
    fn discard_pending(&self, delivery: &mut DeliveryState) -> bool {
        let is_empty = delivery.items.is_empty();
        self.actor.release(&mut delivery.reservation);
        let dropped = delivery.items.drain(..).map(|item| match item {
            QueueItem::Messages(batch) => decode_batch(&batch.bytes).count() as u64,
            QueueItem::Barrier(_) => 0,
        });
        let count = dropped.sum();
        let recipient = Recipient {
            path: self.actor.any_actor().path(),
            message_type: self.actor.message_type(),
            is_loss_tolerant: false,
        };
        self.association
            .record_lost(&recipient, &DeadLetterReason::NodeLost, count);
        !is_empty
    }

    /// How many messages are handled, at least: others may have put theirs into the mailbox too.
    fn handled_count(&self) -> u64 {
        // In this order, so that none is counted that comes meanwhile.
        let delivered = self.buffer.lock().delivered_count();
        let (queued, unhandled) = self.actor.any_actor().progress();
        self.buffer
            .lock()
            .estimate_handled(delivered, queued, unhandled as u64)
    }

    fn send_grant(&self, handled: u64) {
        if self.association.inbound_asks.loss_count() != self.loss_count {
            // The other node counts anew.
            return;
        }
        let grant = self.buffer.lock().grant(handled);
        let header = Header::Credit(self.export_id, grant);
        self.association.send(Packet::new(header, Bytes::new()));
    }

    /// Decodes a message with `decode` and returns its attachment. A message that cannot be decoded
    /// is counted as a dead letter.
    fn decode_message(
        &self,
        BatchEntry {
            metadata: beside,
            body,
        }: BatchEntry<'_>,
        batch: &EncodedBatch,
        decode: &mut dyn FnMut(&[u8]) -> Result<(), CodecError>,
    ) -> Option<Arc<dyn Attachment>> {
        let mut scope = CodecScope::new(&self.association);
        scope.ask_reply_id = beside
            .and_then(|metadata| metadata.reply_id)
            .map(NonZeroU64::get);
        scope.loss_count = batch.loss_count;
        let (message, mut scope) = scope.decode_with(body, decode);
        let inner =
            beside.map(|metadata| metadata.into_attachment(batch.sent_at, scope.attachment.take()));
        let attachment = match scope.trace {
            Some(trace) => Some(Arc::new(TraceAttachment {
                trace,
                propagator: self.association.config.trace_propagator.clone(),
                inner,
            }) as _),
            None => inner,
        };
        match message {
            Ok(()) => attachment,
            Err(error) => {
                let target = self.actor.any_actor().path();
                tracing::error!(%target, %error, "a message from another node can't be read");
                None
            }
        }
    }

    /// The mailbox does not take it, and its sender is told if it asks.
    fn record_dead_letter<M: Message>(&self, refused: Refused<M>) {
        let Refused {
            envelope,
            reason: why,
        } = refused;
        if let Some(attachment) = &envelope.attachment {
            attachment.on_refused(why);
        }
        let dead_letters = &self.association.environment.dead_letters;
        let (path, variant) = (|| self.actor.any_actor().path(), std::any::type_name::<M>());
        dead_letters.record(
            path,
            variant,
            why.dead_letter_reason(),
            Some(envelope.message),
        );
    }
}

impl AnyInboundQueue for InboundQueue {
    fn push(
        &self,
        batch: Bytes,
        amount: Credit,
        credit_state: CreditState,
        queue_time: Duration,
    ) -> Result<(), FlowControlError> {
        let now = Instant::now();
        let item = QueueItem::Messages(EncodedBatch {
            bytes: batch,
            sent_at: now.checked_sub(queue_time).unwrap_or(now),
            loss_count: self.association.inbound_asks.loss_count(),
        });
        self.buffer.lock().push(item, amount, credit_state)
    }

    fn flush(self: Arc<Self>) {
        self.deliver_all();
    }

    fn discard(self: Arc<Self>) {
        self.is_discarded.store(true, Ordering::Relaxed);
        self.deliver_all();
    }

    fn report_progress(&self) -> bool {
        let handled = self.handled_count();
        if handled > self.buffer.lock().reported_handled().0 {
            self.send_grant(handled);
        }
        self.buffer.lock().reported_handled().1
    }

    fn hold_barrier(&self, barrier: &Arc<DropBarrier>) {
        let barrier = QueueItem::Barrier(Arc::clone(barrier));
        self.buffer.lock().push_if_pending(barrier);
    }

    fn actor(&self) -> Box<dyn std::any::Any> {
        self.actor.any_ref()
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.actor.any_actor().unwatch(watcher);
    }

    fn stop(&self, mode: StopMode) {
        // Who may end actors here may not end those of others by way of this node.
        if self.actor.is_remote() {
            return;
        }
        match mode {
            StopMode::Graceful => self.actor.any_actor().stop(),
            StopMode::Kill => self.actor.any_actor().kill(),
        }
    }
}

impl Wake for InboundQueue {
    fn wake(self: Arc<Self>) {
        self.deliver_all();
    }
}

/// An `ActorRef` with its message type erased, so that [`InboundQueue`] is compiled only once.
trait ErasedActorRef: Send + Sync {
    fn message_type(&self) -> &'static str;

    /// Decodes a message and queues it, or makes it a dead letter if `reserved` is an error.
    fn deliver(
        &self,
        queue: &InboundQueue,
        entry: BatchEntry<'_>,
        batch: &EncodedBatch,
        reservation: &mut Reservation,
        reserved: Result<(), RefusalReason>,
    );

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>>;

    fn release(&self, reservation: &mut Reservation);

    fn is_remote(&self) -> bool;

    fn any_actor(&self) -> Arc<dyn AnyActor>;

    fn any_ref(&self) -> Box<dyn std::any::Any>;
}

impl<M: Message> ErasedActorRef for ActorRef<M> {
    fn message_type(&self) -> &'static str {
        std::any::type_name::<M>()
    }

    fn deliver(
        &self,
        queue: &InboundQueue,
        entry: BatchEntry<'_>,
        batch: &EncodedBatch,
        reservation: &mut Reservation,
        reserved: Result<(), RefusalReason>,
    ) {
        let mut message = None;
        let attachment = queue.decode_message(entry, batch, &mut |bytes| {
            message = Some(codec::read(bytes)?);
            Ok(())
        });
        let Some(message) = message else {
            let (dead_letters, path) =
                (&queue.association.environment.dead_letters, || self.path());
            dead_letters.record::<M>(path, "", DeadLetterReason::Lost, None);
            return self.inner().release(reservation);
        };
        let envelope = Envelope {
            message,
            attachment,
        };
        let pushed = match reserved {
            Ok(()) => self.inner().push_reserved(reservation, envelope),
            Err(reason) => Err(Refused { envelope, reason }.into()),
        };
        if let Err(Undelivered::Refused(refused)) = pushed {
            queue.record_dead_letter(refused);
        }
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.inner().poll_reserve(reservation, cx)
    }

    fn release(&self, reservation: &mut Reservation) {
        self.inner().release(reservation);
    }

    fn is_remote(&self) -> bool {
        self.inner().is_remote()
    }

    fn any_actor(&self) -> Arc<dyn AnyActor> {
        Arc::clone(self.inner()) as _
    }

    fn any_ref(&self) -> Box<dyn std::any::Any> {
        Box::new(self.clone())
    }
}

impl Association {
    /// Lets the other node ask who is published here.
    pub(super) fn export_directory(self: &Arc<Self>, directory: &ActorRef<impl Message>) {
        let queue = InboundQueue::new(self, ExportId::DIRECTORY, directory);
        let id = self.watcher_id(directory.id());
        self.exports.lock().insert_directory(id, queue);
    }
}
