//! The consumer side of the mailbox: receiving, parking, waking and closing.

#[cfg(feature = "remote")]
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use super::admission::Gate;
use super::dequeued_count::DequeuedCount;
use super::envelope::Envelope;
use super::ordered_signals::{OrderedSignals, QueuedSignal};
use super::pool_role::PoolRole;
use super::queue::Queue;
use super::receive_buffer::{Batch, IdleBuffers, free_buffer};
use super::state::{Mailbox, State};

/// The maximum number of messages per receive call. It is large enough to amortize the lock and the
/// wakeup, and small enough that the capacity still limits how far a sender can get ahead.
const MAX_BATCH_SIZE: usize = 256;

/// The result of an actor's attempt to receive from its mailbox.
#[derive(Debug)]
pub(crate) enum Received<M> {
    /// A single message, returned directly instead of through the consumer's batch buffer.
    Message(Envelope<M>),
    /// One or more messages are ready to be handled in the consumer's local buffer (`Batch`).
    Batch,
    /// A message that was shed. The caller must record it as a dead letter and receive again.
    Shed(Envelope<M>),
    /// A signal that is due, because all messages queued before it have been dequeued.
    Signal(QueuedSignal<M>),
    /// The mailbox is currently empty.
    Empty,
    /// The mailbox is empty and closed.
    Drained,
}

impl<M> Mailbox<M> {
    /// Receives the next message, batch or signal. Messages count in `dequeued` until they start.
    pub(crate) fn try_recv(&self, batch: &mut Batch<M>, dequeued: &DequeuedCount) -> Received<M> {
        debug_assert_eq!(batch.ready, 0, "ready messages must be handled first");

        let (received, wakers) = {
            let mut state = self.lock();
            let received = state.try_recv(batch, dequeued);
            (received, state.grant())
        };
        wakers.wake();

        received
    }

    /// Receives the only queued message and parks the consumer in the same step. Returns `None` if
    /// this fast path does not apply.
    ///
    /// The next push wakes the consumer even while it is still handling this message. If the
    /// handler completes without suspending, the consumer can therefore go idle without checking
    /// the mailbox again, so an actor that receives one message at a time locks once per message.
    #[inline(always)]
    pub(crate) fn recv_single_and_park(
        &self,
        batch: &Batch<M>,
        dequeued: &DequeuedCount,
        cx: &Context<'_>,
    ) -> Option<Envelope<M>> {
        // A worker must also look at its pool's queue.
        if self.job_source().is_some() {
            return None;
        }

        // Register first: a push may need the waker as soon as the lock is released.
        self.register_waker(cx);
        self.lock_to_park().recv_single_and_park(batch, dequeued)
    }

    /// Receives the next message, batch or signal, or parks the consumer until there is one.
    pub(crate) fn poll_recv(
        &self,
        batch: &mut Batch<M>,
        dequeued: &DequeuedCount,
        buffers: IdleBuffers,
        cx: &mut Context<'_>,
    ) -> Poll<Received<M>> {
        debug_assert_eq!(batch.ready, 0, "ready messages must be handled first");

        self.register_waker(cx);
        let (received, wakers) = {
            let mut state = self.lock_to_park();
            let received = state.try_recv(batch, dequeued);
            if matches!(received, Received::Empty) {
                state.park(batch, buffers);
                return Poll::Pending;
            }

            (received, state.grant())
        };

        wakers.wake();
        Poll::Ready(received)
    }

    /// Parks the consumer until a message or signal is queued. Returns `false`, and closes the
    /// mailbox, if it is empty and no longer open.
    pub(crate) fn poll_has_work(&self, cx: &Context<'_>) -> Poll<bool> {
        if let Some(jobs) = self.job_source() {
            return jobs.poll_has_work(self, cx);
        }

        self.register_waker(cx);
        let mut state = self.lock_to_park();
        if !state.is_empty() {
            return Poll::Ready(true);
        }

        if state.admission.gate != Gate::Open {
            let wakers = state.close();
            drop(state);
            wakers.wake();
            return Poll::Ready(false);
        }

        state.admission.consumer_parked = true;
        Poll::Pending
    }

    /// Parks the consumer if the mailbox is empty and not closed, and returns whether it did.
    pub(super) fn park_if_empty(&self, cx: &Context<'_>) -> bool {
        self.register_waker(cx);
        let mut state = self.lock_to_park();

        let may_park = state.is_empty() && state.admission.gate != Gate::Closed;
        if may_park {
            state.free_buffer();
            state.admission.consumer_parked = true;
        }
        may_park
    }

    /// Registers the consumer's waker, so that `wake_consumer` works while it awaits other events.
    #[inline]
    pub(crate) fn register_waker(&self, cx: &Context<'_>) {
        register_waker(&self.consumer, cx);
    }

    /// Wakes the consumer for an event other than a new message, such as a control flag.
    pub(crate) fn wake_consumer(&self) {
        self.state.lock().admission.consumer_parked = false;
        if let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    /// Queues a signal behind the messages that are currently queued.
    pub(crate) fn push_signal(&self, signal: QueuedSignal<M>) {
        {
            let mut state = self.lock();
            let positions = state.queue.total_enqueued();
            state
                .signals
                .get_or_insert_with(|| Box::new(OrderedSignals::new()))
                .push(positions, signal);
        }

        self.wake_consumer();
    }

    /// Rejects all further messages and wakes the waiting senders. Queued messages are kept.
    pub(crate) fn close(&self) {
        match self.pool_role() {
            Some(PoolRole::Worker(jobs)) => jobs.leave(),
            Some(PoolRole::Supervisor(backlog)) => backlog.end(),
            Some(PoolRole::Queue) | None => {}
        }

        let wakers = self.lock().close();
        wakers.wake();
        self.wake_consumer();
    }

    /// Rejects further messages from outsiders, and wakes the waiting senders and the consumer.
    pub(crate) fn start_draining(&self) {
        match self.pool_role() {
            Some(PoolRole::Worker(jobs)) => jobs.retire(),
            Some(PoolRole::Supervisor(backlog)) => backlog.end(),
            Some(PoolRole::Queue) | None => {}
        }

        let wakers = self.lock().start_draining();
        wakers.wake();
        self.wake_consumer();
    }

    /// Closes the mailbox if nothing is queued, and returns whether it did. For the consumer.
    pub(crate) fn close_if_empty(&self) -> bool {
        if let Some(jobs) = self.job_source() {
            // A worker whose mailbox stays open must stay in its pool too.
            let has_left = self.is_empty() && jobs.try_leave();
            if !has_left {
                return false;
            }
        }

        let mut state = self.lock();

        // This moves the last messages out of the side queue, so it must precede the check.
        let waiting = state.start_draining();
        let is_empty = state.is_empty();
        let refused = is_empty.then(|| state.close());
        drop(state);

        waiting.wake();
        refused.unwrap_or_default().wake();
        is_empty
    }

    /// Removes the next message from a closed mailbox, to be recorded as a dead letter. The last
    /// worker of a pool also removes the jobs.
    pub(crate) fn drain_one(&self) -> Option<Envelope<M>> {
        let own = self.lock().queue.pop();
        own.or_else(|| self.job_source()?.drain_one())
    }

    /// Releases the messages in the consumer's batch that still count as queued, and returns their
    /// number. They will not be handled, so the caller must count them as dead letters.
    pub(crate) fn release_batch(&self) -> usize {
        match &mut self.lock().queue {
            Queue::Fifo {
                in_batch,
                total_removed,
                ..
            } => {
                *total_removed += *in_batch as u64;
                std::mem::take(in_batch)
            }
            Queue::Lanes(_) => 0,
        }
    }

    /// Removes all queued signals, which will no longer be delivered.
    pub(crate) fn take_signals(&self) -> impl Iterator<Item = QueuedSignal<M>> + use<M> {
        let signals = self.lock().signals.take();
        match signals {
            Some(signals) => *signals,
            None => OrderedSignals::new(),
        }
    }
}

#[cfg(feature = "remote")]
impl<M> Mailbox<M> {
    /// Removes the newest messages, back to the last one that this instance must handle, and
    /// returns them oldest first. The consumer is left with a prefix of the queue.
    ///
    /// Priority lanes are emptied, so the caller must put back the messages for this instance.
    /// Nothing is removed while a signal waits for a position in the queue.
    /// Batching must be disabled, or the consumer may already hold older messages.
    pub(crate) fn recall(&self) -> VecDeque<Envelope<M>> {
        let is_movable = |envelope: &mut Envelope<M>| !envelope.is_for_instance();
        let mut recalled = VecDeque::new();

        let mut state = self.lock();
        let has_signals = state.signals.is_some();
        match &mut state.queue {
            _ if has_signals => {}
            Queue::Fifo {
                first, messages, ..
            } => loop {
                let newest = if messages.is_empty() {
                    first.take_if(is_movable)
                } else {
                    messages.pop_back_if(is_movable)
                };
                let Some(envelope) = newest else { break };
                recalled.push_front(envelope);
            },
            Queue::Lanes(lanes) => recalled.extend(std::iter::from_fn(|| lanes.pop())),
        }

        let wakers = state.grant();
        drop(state);
        wakers.wake();
        recalled
    }
}

impl<M> State<M> {
    /// Takes the next message, batch or signal from the mailbox, and adds the messages taken to the
    /// `dequeued` counter under the same lock, so that an observer never mistakes a dequeued
    /// message for a handled one.
    fn try_recv(&mut self, batch: &mut Batch<M>, dequeued: &DequeuedCount) -> Received<M> {
        let received = self.dequeue(batch);
        let taken = match received {
            Received::Message(_) => 1,
            _ => batch.ready,
        };
        dequeued.record_dequeued(taken);

        received
    }

    fn dequeue(&mut self, batch: &mut Batch<M>) -> Received<M> {
        if let Some(signal) = self.pop_due_signal() {
            return Received::Signal(signal);
        }

        let until_signal = match (&self.signals, &self.queue) {
            (Some(signals), Queue::Fifo { total_removed, .. }) => {
                signals.messages_before_next(*total_removed)
            }
            _ => usize::MAX,
        };

        let limit = if self.admission.batching_disabled {
            1
        } else {
            (self.admission.capacity as usize)
                .min(MAX_BATCH_SIZE)
                .min(until_signal)
        };

        match &mut self.queue {
            Queue::Fifo {
                first,
                messages,
                in_batch,
                total_removed,
            } => {
                if self.admission.batching_disabled || (*in_batch == 0 && messages.is_empty()) {
                    // With `DropOldest`, the rest stay queued so that they can be displaced.
                    if let Some(oldest) = first.take().or_else(|| messages.pop_front()) {
                        *total_removed += 1;
                        return Received::Message(oldest);
                    }
                } else if *in_batch == 0 {
                    if let Some(oldest) = first.take() {
                        messages.push_front(oldest);
                    }
                    std::mem::swap(messages, &mut batch.messages);
                    *in_batch = batch.messages.len();
                }

                batch.ready = limit.min(*in_batch);
                *in_batch -= batch.ready;
                *total_removed += batch.ready as u64;
            }
            Queue::Lanes(lanes) => {
                // A signal could become due in the middle of a batch, so take one message only.
                let limit = if self.signals.is_some() { 1 } else { limit };
                if lanes.index.is_shedding_enabled() {
                    match lanes.pop_or_shed() {
                        Some(Ok(envelope)) => return Received::Message(envelope),
                        Some(Err(envelope)) => return Received::Shed(envelope),
                        None => {}
                    }
                }

                for _ in 0..limit {
                    let Some(envelope) = lanes.pop() else { break };
                    batch.messages.push_back(envelope);
                }

                batch.ready = batch.messages.len();
            }
        }

        if batch.ready > 0 {
            Received::Batch
        } else if self.admission.gate == Gate::Closed {
            Received::Drained
        } else {
            Received::Empty
        }
    }

    /// Takes the only queued message and parks the consumer, so that the next push wakes it.
    /// Returns `None` unless the mailbox is open and has no buffers to free, waiting senders or
    /// signals.
    #[inline(always)]
    fn recv_single_and_park(
        &mut self,
        batch: &Batch<M>,
        dequeued: &DequeuedCount,
    ) -> Option<Envelope<M>> {
        let Queue::Fifo {
            first,
            messages,
            in_batch: 0,
            total_removed,
        } = &mut self.queue
        else {
            return None;
        };

        let buffers_freed = messages.capacity() == 0 && batch.messages.capacity() == 0;
        if !buffers_freed
            || self.admission.waiters.is_some()
            || self.signals.is_some()
            || self.admission.gate != Gate::Open
        {
            return None;
        }

        let envelope = first.take()?;
        *total_removed += 1;
        dequeued.record_dequeued(1);
        self.admission.consumer_parked = true;

        Some(envelope)
    }

    fn pop_due_signal(&mut self) -> Option<QueuedSignal<M>> {
        let signals = self.signals.as_mut()?;
        let signal = match &self.queue {
            Queue::Fifo { total_removed, .. } => signals.pop_due(&[*total_removed]),
            Queue::Lanes(lanes) => signals.pop_due(&lanes.index.total_removed()),
        };

        if signals.is_empty() {
            self.signals = None;
        }

        signal
    }

    fn park(&mut self, batch: &mut Batch<M>, buffers: IdleBuffers) {
        if buffers == IdleBuffers::Free {
            self.free_buffer();
            batch.free_buffer();
        }
        self.admission.consumer_parked = true;
    }

    /// Frees the allocation of the empty queue.
    #[inline]
    pub(super) fn free_buffer(&mut self) {
        if let Queue::Fifo { messages, .. } = &mut self.queue {
            free_buffer(messages);
        }
    }
}

/// Stores the consumer's waker. This is a free function so that `OnceLock`'s initialization is not
/// instantiated per message type.
#[inline]
fn register_waker(consumer: &OnceLock<Waker>, cx: &Context<'_>) {
    let consumer = consumer.get_or_init(|| cx.waker().clone());
    debug_assert_eq!(
        consumer.data(),
        cx.waker().data(),
        "the consumer must always be the same task"
    );
}
