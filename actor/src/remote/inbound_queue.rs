//! [`InboundQueue`]: delivers messages from a peer into the mailbox of a local actor.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use greenroom_resilience::logging;
use tokio::time::Instant;

use super::association::Association;
use super::association::codec_scope::{CodecScope, Message};
use super::association::drop_barrier::DropBarrier;
use super::association::exports::AnyInboundQueue;
use super::flow_control::{Credit, CreditState, FlowControlError, RecvBuffer};
use super::wire::{BatchEntry, ExportId, Header, Packet, StopMode, decode_batch};
use crate::codec::{self, CodecError};
use crate::dead_letters::{DeadLetterReason, Recipient};
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation, with_cause};
use crate::refs::{ActorRef, AnyActor, Undelivered, WatcherId};
use crate::sync::Mutex;
use crate::trace::Cause;

/// The queue in which messages from a peer wait for capacity in one actor's mailbox.
pub(in crate::remote) struct InboundQueue {
    export_id: ExportId,
    association: Arc<Association>,
    actor: Box<dyn ErasedActorRef>,
    buffer: Mutex<RecvBuffer<QueueItem>>,
    delivery: Mutex<DeliveryState>,
    /// The number of times the peer had been declared lost when this queue was created. A different
    /// current value means that the peer has been lost since.
    loss_count: u64,
    /// The number of outstanding flush requests. It is nonzero while a thread is delivering.
    flush_requests: AtomicUsize,
    is_discarded: AtomicBool,
    /// Whether delivery waits for earlier messages on another path. Cleared under `buffer`'s lock.
    is_gated: AtomicBool,
}

/// The items taken from the receive buffer that are being moved into the mailbox.
#[derive(Default)]
struct DeliveryState {
    items: VecDeque<QueueItem>,
    /// The mailbox slot reserved for the next message, or the pending wait for one.
    reservation: Reservation,
}

enum QueueItem {
    Messages(EncodedBatch),
    /// A marker that delays an action until all earlier messages are in the mailbox. The action
    /// runs when the last clone is dropped.
    Barrier(#[expect(dead_code, reason = "held only to be dropped")] Arc<DropBarrier>),
}

/// A received batch. Each message is decoded only when the mailbox has capacity for it.
struct EncodedBatch {
    /// The encoded messages of the batch that are not yet in the mailbox.
    bytes: Bytes,
    /// The estimated send time. It excludes the time on the network, which is unknown.
    sent_at: Instant,
    /// The number of times the peer had been declared lost when the batch arrived. A later loss
    /// invalidates the replies in its messages.
    loss_count: u64,
}

impl InboundQueue {
    pub(in crate::remote) fn new<M: Message>(
        association: &Arc<Association>,
        export_id: ExportId,
        actor: &ActorRef<M>,
    ) -> Arc<Self> {
        // Messages relayed to a third node must survive a reconnect to that node.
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
            is_gated: AtomicBool::new(false),
        })
    }

    /// Moves as many messages into the mailbox as fit. If another call is in progress, that call
    /// does the work instead.
    fn deliver_all(self: &Arc<Self>) {
        if self.flush_requests.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }

        // The waker calls this method again when the mailbox has capacity.
        let waker = Waker::from(Arc::clone(self));
        let cx = &mut Context::from_waker(&waker);

        loop {
            // The state is taken out so that the lock is not held during delivery. `flush_requests`
            // keeps other threads out of this loop.
            let mut delivery = std::mem::take(&mut *self.delivery.lock());
            while self.deliver_pending(&mut delivery, cx) {}
            *self.delivery.lock() = delivery;

            if self.flush_requests.fetch_sub(1, Ordering::AcqRel) == 1 {
                return;
            }
        }
    }

    /// Moves the received messages in `delivery` into the mailbox, first refilling it from the
    /// receive buffer if it is empty. Returns `false` if nothing is left or the mailbox is full.
    fn deliver_pending(&self, delivery: &mut DeliveryState, cx: &mut Context<'_>) -> bool {
        let is_discarded = self.is_discarded.load(Ordering::Relaxed);
        if self.is_gated() && !is_discarded {
            return false;
        }

        if delivery.items.is_empty() {
            self.buffer.lock().swap_queue(&mut delivery.items);
        }

        if is_discarded {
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

    /// Delivers messages from `batch` until the mailbox is full, and returns the amount delivered.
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

    /// Reserves a mailbox slot. Waits even if the mailbox rejects on overflow, so that no message
    /// is lost; remote senders then wait once their credit runs out.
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

    /// Drops the received messages in `delivery` and records them as dead letters. Returns `false`
    /// if `delivery` was empty.
    fn discard_pending(&self, delivery: &mut DeliveryState) -> bool {
        let had_items = !delivery.items.is_empty();
        self.actor.release(&mut delivery.reservation);

        let count = delivery
            .items
            .drain(..)
            .map(|item| match item {
                QueueItem::Messages(batch) => decode_batch(&batch.bytes).count() as u64,
                QueueItem::Barrier(_) => 0,
            })
            .sum();
        self.association
            .record_lost(&self.recipient(), &DeadLetterReason::NodeLost, count);

        had_items
    }

    /// Returns a lower bound on the number of the peer's messages that the actor has handled. It is
    /// not exact because other senders share the mailbox.
    fn handled_count(&self) -> u64 {
        // Read in this order, so that a message delivered in between is not counted as handled.
        let delivered = self.buffer.lock().delivered_count();
        let (queued, unhandled) = self.actor.any_actor().progress();
        self.buffer
            .lock()
            .estimate_handled(delivered, queued, unhandled as u64)
    }

    fn send_grant(&self, handled: u64) {
        if self.association.inbound_asks.loss_count() != self.loss_count {
            // The peer was lost since this queue was created, and has reset its counters.
            return;
        }

        let grant = self.buffer.lock().grant(handled);
        let header = Header::Credit(self.export_id, grant);
        self.association.send(Packet::new(header, Bytes::new()));
    }

    /// Decodes a received message with `decode`, and returns the metadata that accompanies it
    /// through the mailbox, such as its deadline and trace context. A message that cannot be
    /// decoded is counted as a dead letter.
    fn decode_message(
        &self,
        BatchEntry { metadata, body }: BatchEntry<'_>,
        batch: &EncodedBatch,
        decode: &mut dyn FnMut(&[u8]) -> Result<(), CodecError>,
    ) -> Option<Arc<dyn Attachment>> {
        let mut scope = CodecScope::new(&self.association);
        scope.ask_reply_id = metadata
            .and_then(|metadata| metadata.reply_id)
            .map(NonZeroU64::get);
        scope.ask_expires_at = metadata.and_then(|metadata| metadata.expires_at(batch.sent_at));
        scope.loss_count = batch.loss_count;

        let (decoded, mut scope) = scope.decode_with(body, decode);
        let inner = metadata.map(|metadata| {
            let reply = scope.attachment.take();
            metadata.into_attachment(batch.sent_at, scope.time_to_deadline, reply)
        });
        let attachment = match scope.trace {
            Some(trace) => Some(with_cause(Cause::Detached(trace), inner)),
            None => inner,
        };

        match decoded {
            Ok(()) => attachment,
            Err(error) => {
                let target = self.actor.any_actor().path();
                logging::error!(%target, %error, "failed to decode a message from a peer");
                self.actor.on_undecodable(&error);
                None
            }
        }
    }

    /// Records a message that the mailbox refused as a dead letter, and fails its ask, if any.
    fn record_dead_letter<M: Message>(&self, refused: Refused<M>) {
        let Refused { envelope, reason } = refused;
        if let Some(attachment) = &envelope.attachment {
            attachment.on_refused(reason);
        }

        let dead_letters = &self.association.environment.dead_letters;
        let path = || self.actor.any_actor().path();
        let variant = std::any::type_name::<M>();
        dead_letters.record(
            path,
            variant,
            reason.dead_letter_reason(),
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
        if handled > self.buffer.lock().reported_handled() {
            self.send_grant(handled);
        }

        self.buffer.lock().is_all_reported()
    }

    fn hold_barrier(&self, barrier: &Arc<DropBarrier>) {
        let barrier = QueueItem::Barrier(Arc::clone(barrier));
        let mut buffer = self.buffer.lock();
        if self.is_gated() {
            buffer.push_marker(barrier);
        } else {
            buffer.push_if_pending(barrier);
        }
    }

    fn close_gate(self: Arc<Self>) -> Arc<DropBarrier> {
        self.is_gated.store(true, Ordering::Release);

        DropBarrier::new(move || {
            let buffer = self.buffer.lock();
            self.is_gated.store(false, Ordering::Release);
            drop(buffer);

            self.deliver_all();
        })
    }

    fn is_gated(&self) -> bool {
        self.is_gated.load(Ordering::Acquire)
    }

    fn recipient(&self) -> Recipient {
        Recipient {
            path: self.actor.any_actor().path(),
            message_type: self.actor.message_type(),
            is_loss_tolerant: false,
        }
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.actor.any_actor().unwatch(watcher);
    }

    fn stop(&self, mode: StopMode) {
        // A peer that is trusted here must not stop actors on other nodes through this one.
        if self.actor.is_remote() {
            return;
        }

        match mode {
            StopMode::Graceful => self.actor.any_actor().stop(),
            StopMode::Kill => self.actor.any_actor().kill(),
            StopMode::Restart => self.actor.any_actor().restart(),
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

    fn on_undecodable(&self, error: &CodecError);

    fn any_actor(&self) -> Arc<dyn AnyActor>;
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
            let dead_letters = &queue.association.environment.dead_letters;
            let path = || self.path();
            dead_letters.record::<M>(path, "", DeadLetterReason::Lost, None);
            self.inner().release(reservation);
            return;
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

    fn on_undecodable(&self, error: &CodecError) {
        self.inner().on_undecodable(error);
    }

    fn any_actor(&self) -> Arc<dyn AnyActor> {
        Arc::clone(self.inner()) as _
    }
}

impl Association {
    /// Exports the directory, so that the peer can look up published actors.
    pub(super) fn export_directory(self: &Arc<Self>, directory: &ActorRef<impl Message>) {
        let queue = InboundQueue::new(self, ExportId::DIRECTORY, directory);
        let id = self.watcher_id(directory.id());
        self.exports.lock().insert_directory(id, queue);
    }
}
