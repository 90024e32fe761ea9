//! The mailbox by itself: what is queued, who waits, what leaves, and in which order.

#![allow(
    clippy::unwrap_used,
    reason = "a test may end where something is not as it has to be"
)]

mod batches;
mod fifo;
mod lanes;
mod model;
mod overflow;
mod properties;
mod shedding;
mod signals;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::{
    Batch, DequeuedCount, Envelope, Evicted, EvictionReason, Mailbox, MailboxConfig, QueuedSignal,
    Received, RefusalReason, Reservation, SignalPayload,
};

/// A mailbox with these settings, which are known to work.
fn mailbox<M>(configure: impl FnOnce(MailboxConfig<M>) -> MailboxConfig<M>) -> Mailbox<M> {
    Mailbox::new(configure(MailboxConfig::new()).build().unwrap())
}

/// A notice that is a message.
fn message_signal<M>(message: M) -> QueuedSignal<M> {
    QueuedSignal {
        payload: SignalPayload::Message(message),
        superseded: Arc::default(),
    }
}

/// The consumer of a mailbox: what it takes is a list.
struct Consumer<'a, M> {
    mailbox: &'a Mailbox<M>,
    batch: Batch<M>,
    dequeued: DequeuedCount,
    /// What it found when it was about to sleep.
    prefetched: Option<Received<M>>,
}

impl<'a, M> Consumer<'a, M> {
    fn new(mailbox: &'a Mailbox<M>) -> Self {
        Self {
            mailbox,
            batch: Batch::new(),
            dequeued: DequeuedCount::default(),
            prefetched: None,
        }
    }

    /// The messages of one visit; `Err` with a notice.
    fn recv(&mut self) -> Result<Vec<M>, SignalPayload<M>> {
        let prefetched = self.prefetched.take();
        match prefetched.unwrap_or_else(|| self.mailbox.try_recv(&mut self.batch, &self.dequeued)) {
            Received::Signal(signal) => Err(signal.payload),
            Received::Message(envelope) => Ok(vec![envelope.message]),
            Received::Shed(_) => panic!("shed, which nobody asked for"),
            Received::Batch | Received::Empty | Received::Drained => {
                Ok(std::iter::from_fn(|| self.batch.pop())
                    .map(|envelope| envelope.message)
                    .collect())
            }
        }
    }

    /// The messages of one visit.
    fn take(&mut self) -> Vec<M> {
        self.recv()
            .unwrap_or_else(|_| panic!("a notice nobody expected"))
    }

    /// All that is queued, visit by visit.
    fn take_all(&mut self) -> Vec<M> {
        let mut messages = Vec::new();
        loop {
            let received = self.take();
            if received.is_empty() {
                return messages;
            }
            messages.extend(received);
        }
    }

    /// Whether it would sleep now.
    fn would_park(&mut self, waker: &Waker) -> bool {
        let mut cx = Context::from_waker(waker);
        if self.prefetched.is_some() {
            return false;
        }
        if let Some(envelope) = self
            .mailbox
            .recv_single_and_park(&self.batch, &self.dequeued, &cx)
        {
            self.prefetched = Some(Received::Message(envelope));
            return false;
        }
        match self
            .mailbox
            .poll_recv(&mut self.batch, &self.dequeued, &mut cx)
        {
            Poll::Ready(Received::Drained) | Poll::Pending => true,
            Poll::Ready(received) => {
                self.prefetched = Some(received);
                false
            }
        }
    }
}

/// Pushes a message and expects it to be taken, with nothing leaving for it.
#[track_caller]
fn push_ok<M>(mailbox: &Mailbox<M>, message: M) {
    match mailbox.push(Envelope::new(message)) {
        Ok(None) => {}
        Ok(Some(_)) => panic!("something left for it"),
        Err(refused) => panic!("refused: {:?}", refused.reason),
    }
}

/// Pushes a message and says what came of it: what left for its sake, or why it was refused.
#[track_caller]
fn push<M>(
    mailbox: &Mailbox<M>,
    message: M,
) -> Result<Option<(M, EvictionReason)>, (M, RefusalReason)> {
    match mailbox.push(Envelope::new(message)) {
        Ok(evicted) => Ok(evicted.map(into_parts)),
        Err(refused) => Err((refused.envelope.message, refused.reason)),
    }
}

/// The one message that left, and for whose sake.
fn into_parts<M>(evicted: Evicted<M>) -> (M, EvictionReason) {
    assert!(evicted.additional.is_empty(), "only one leaves");
    (evicted.envelope.message, evicted.reason)
}

/// Asks for a place.
fn reserve<M>(
    mailbox: &Mailbox<M>,
    reservation: &mut Reservation,
    waker: &Waker,
) -> Poll<Result<(), RefusalReason>> {
    mailbox.poll_reserve(reservation, &mut Context::from_waker(waker))
}

/// Counts how often it is woken.
#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl WakeCounter {
    fn new() -> (Arc<Self>, Waker) {
        let counter = Arc::new(Self::default());
        (Arc::clone(&counter), Waker::from(counter))
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}
