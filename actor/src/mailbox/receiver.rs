//! The consumer's side: taking messages, sleeping, being woken, closing.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use super::batch::Batch;
use super::dequeued::DequeuedCount;
use super::envelope::Envelope;
use super::queue::Queue;
use super::signals::{OrderedSignals, QueuedSignal};
use super::state::{Mailbox, State};

/// The most messages taken at one visit: enough that the lock and the wake-up cost nothing for
/// each message, few enough that capacity still bounds how far a sender gets ahead.
const MAX_BATCH_SIZE: usize = 256;

/// What a visit found.
#[derive(Debug)]
pub(crate) enum Received<M> {
    /// One message.
    Message(Envelope<M>),
    /// Messages, in the batch.
    Batch,
    /// A message that waited too long; the caller must bury it, and look again.
    Shed(Envelope<M>),
    /// A notice whose turn has come.
    Signal(QueuedSignal<M>),
    /// Nothing at the moment.
    Empty,
    /// Nothing, and nothing will come: it is closed.
    Drained,
}

impl<M> Mailbox<M> {
    /// Takes what is next; messages go into custody, until they are begun.
    pub(crate) fn try_recv(&self, batch: &mut Batch<M>, dequeued: &DequeuedCount) -> Received<M> {
        debug_assert_eq!(batch.ready, 0, "what was taken is handled first");
        let (received, wakers) = {
            let mut state = self.state.lock();
            (state.try_recv(batch, dequeued), state.grant())
        };
        wakers.wake();
        received
    }

    /// Takes a message that is alone, and goes to sleep in the same step: the next one wakes the
    /// consumer, also while it is at work on this one. If it comes to the end of it without having
    /// waited for anything, it may rest at once.
    ///
    /// So a consumer that is woken for one message at a time comes here once for each.
    #[inline(always)]
    pub(crate) fn recv_single_and_park(
        &self,
        batch: &Batch<M>,
        dequeued: &DequeuedCount,
        cx: &Context<'_>,
    ) -> Option<Envelope<M>> {
        // First: as soon as the lock is free, a push may have to wake it.
        self.register_waker(cx);
        self.state.lock().recv_single_and_park(batch, dequeued)
    }

    /// Takes what is next, or goes to sleep until there is something. Gives back the memory of a
    /// burst before it does.
    pub(crate) fn poll_recv(
        &self,
        batch: &mut Batch<M>,
        dequeued: &DequeuedCount,
        cx: &mut Context<'_>,
    ) -> Poll<Received<M>> {
        debug_assert_eq!(batch.ready, 0, "what was taken is handled first");
        let (received, wakers) = {
            let mut state = self.state.lock();
            let received = state.try_recv(batch, dequeued);
            if matches!(received, Received::Empty) {
                state.park(batch);
                self.register_waker(cx);
                return Poll::Pending;
            }
            (received, state.grant())
        };
        wakers.wake();
        Poll::Ready(received)
    }

    /// Goes to sleep until there is something to take. False when there never will be: it is empty
    /// and closed.
    pub(crate) fn poll_has_work(&self, cx: &Context<'_>) -> Poll<bool> {
        self.register_waker(cx);
        let mut state = self.state.lock();
        if state.queue.len() > 0 || state.signals.is_some() {
            return Poll::Ready(true);
        }
        if state.admission.closed {
            return Poll::Ready(false);
        }
        state.admission.consumer_parked = true;
        Poll::Pending
    }

    /// Lets `wake_consumer` reach the consumer while it waits for something else.
    #[inline]
    pub(crate) fn register_waker(&self, cx: &Context<'_>) {
        register_waker(&self.consumer, cx);
    }

    /// Wakes the consumer for something that is not in the queue.
    pub(crate) fn wake_consumer(&self) {
        self.state.lock().admission.consumer_parked = false;
        if let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    /// Leaves a notice behind what is queued now.
    pub(crate) fn push_signal(&self, signal: QueuedSignal<M>) {
        {
            let mut state = self.state.lock();
            let positions = state.queue.total_enqueued();
            state
                .signals
                .get_or_insert_with(|| Box::new(OrderedSignals::new()))
                .push(positions, signal);
        }
        self.wake_consumer();
    }

    /// Takes no more messages from now on; what is queued stays. Those who wait are told.
    pub(crate) fn close(&self) {
        let wakers = self.state.lock().admission.close();
        wakers.wake();
        self.wake_consumer();
    }

    /// Takes the next message out of a closed mailbox, to be buried.
    pub(crate) fn drain_one(&self) -> Option<Envelope<M>> {
        self.state.lock().queue.pop()
    }

    /// Lets the consumer have all that it holds and that counted as queued until now; says how many
    /// messages that is. They are not handled any more: whoever is told the number counts them.
    pub(crate) fn release_batch(&self) -> usize {
        match &mut self.state.lock().queue {
            Queue::Fifo {
                in_batch: held,
                total_removed: left,
                ..
            } => {
                *left += *held as u64;
                std::mem::take(held)
            }
            Queue::Lanes(_) => 0,
        }
    }

    /// The notices that nobody will take any more, to be buried.
    pub(crate) fn take_signals(&self) -> impl Iterator<Item = QueuedSignal<M>> + use<M> {
        let signals = self.state.lock().signals.take();
        match signals {
            Some(signals) => *signals,
            None => OrderedSignals::new(),
        }
    }
}

impl<M> State<M> {
    /// What leaves the queue is in custody before the lock is free, so that who looks on never
    /// takes it to be handled.
    fn try_recv(&mut self, batch: &mut Batch<M>, dequeued: &DequeuedCount) -> Received<M> {
        let received = self.dequeue(batch);
        dequeued.record_dequeued(match received {
            Received::Message(_) => 1,
            _ => batch.ready,
        });
        received
    }

    fn dequeue(&mut self, batch: &mut Batch<M>) -> Received<M> {
        if let Some(signal) = self.pop_due_signal() {
            return Received::Signal(signal);
        }
        let until_signal = match (&self.signals, &self.queue) {
            (
                Some(signals),
                Queue::Fifo {
                    total_removed: left,
                    ..
                },
            ) => signals.messages_before_next(*left),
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
                in_batch: held,
                total_removed: left,
            } => {
                if self.admission.batching_disabled || (*held == 0 && messages.is_empty()) {
                    // With `DropOldest` the others stay where a newer message can displace them.
                    if let Some(oldest) = first.take().or_else(|| messages.pop_front()) {
                        *left += 1;
                        return Received::Message(oldest);
                    }
                } else if *held == 0 {
                    if let Some(oldest) = first.take() {
                        messages.push_front(oldest);
                    }
                    std::mem::swap(messages, &mut batch.messages);
                    *held = batch.messages.len();
                }
                batch.ready = limit.min(*held);
                *held -= batch.ready;
                *left += batch.ready as u64;
            }
            Queue::Lanes(lanes) => {
                // A notice may come due within what is taken, so it is one at a time then.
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
        match (batch.ready > 0, self.admission.closed) {
            (true, _) => Received::Batch,
            (false, false) => Received::Empty,
            (false, true) => Received::Drained,
        }
    }

    /// Takes a message that is alone, and goes to sleep, where there is nothing else to see to.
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
            total_removed: left,
        } = &mut self.queue
        else {
            return None;
        };
        let buffers_freed = messages.capacity() == 0 && batch.messages.capacity() == 0;
        if !buffers_freed
            || self.admission.waiters.is_some()
            || self.signals.is_some()
            || self.admission.closed
        {
            return None;
        }
        let envelope = first.take()?;
        *left += 1;
        dequeued.record_dequeued(1);
        self.admission.consumer_parked = true;
        Some(envelope)
    }

    fn pop_due_signal(&mut self) -> Option<QueuedSignal<M>> {
        let signals = self.signals.as_mut()?;
        let signal = match &self.queue {
            Queue::Fifo {
                total_removed: left,
                ..
            } => signals.pop_due(&[*left]),
            Queue::Lanes(lanes) => signals.pop_due(&lanes.index.total_removed()),
        };
        if signals.is_empty() {
            self.signals = None;
        }
        signal
    }

    fn park(&mut self, batch: &mut Batch<M>) {
        if let Queue::Fifo { messages, .. } = &mut self.queue {
            free_buffer(messages);
        }
        free_buffer(&mut batch.messages);
        self.admission.consumer_parked = true;
    }
}

/// Gives back the memory of a queue that has run empty; an actor at rest owns none.
#[inline]
fn free_buffer<M>(buffer: &mut VecDeque<Envelope<M>>) {
    if buffer.capacity() > 0 {
        *buffer = VecDeque::new();
    }
}

/// A free function, so that `OnceLock`'s initialization is not instantiated per message type.
#[inline]
fn register_waker(consumer: &OnceLock<Waker>, cx: &Context<'_>) {
    let consumer = consumer.get_or_init(|| cx.waker().clone());
    debug_assert_eq!(
        consumer.data(),
        cx.waker().data(),
        "the consumer is one task all its life"
    );
}
