//! Unit tests of the mailbox in isolation, and their shared helpers.

#![allow(
    clippy::unwrap_used,
    reason = "tests may panic when an expectation does not hold"
)]

mod batches;
mod fifo;
mod lanes;
mod model;
mod overflow;
mod properties;
mod shedding;
mod side_queue;
mod signals;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::{
    Batch, DequeuedCount, Envelope, Evicted, EvictionReason, IdleBuffers, Mailbox, MailboxConfig,
    QueuedSignal, Received, RefusalReason, Reservation, SignalPayload,
};

/// Creates a mailbox from a configuration that must be valid.
fn mailbox<M>(configure: impl FnOnce(MailboxConfig<M>) -> MailboxConfig<M>) -> Mailbox<M> {
    Mailbox::new(configure(MailboxConfig::new()).build().unwrap())
}

/// Creates a signal that delivers `message`, as `watch_with` does.
fn message_signal<M>(message: M) -> QueuedSignal<M> {
    QueuedSignal {
        payload: SignalPayload::Message(message),
        superseded: None,
    }
}

/// A test consumer that returns the received messages as vectors.
struct Consumer<'a, M> {
    mailbox: &'a Mailbox<M>,
    batch: Batch<M>,
    dequeued: DequeuedCount,
    /// An item that `would_park` received, which the next `recv` returns.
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

    /// Performs one receive call. Returns its messages, or `Err` if it produced a signal.
    fn recv(&mut self) -> Result<Vec<M>, SignalPayload<M>> {
        let prefetched = self.prefetched.take();
        match prefetched.unwrap_or_else(|| self.mailbox.try_recv(&mut self.batch, &self.dequeued)) {
            Received::Signal(signal) => Err(signal.payload),
            Received::Message(envelope) => Ok(vec![envelope.message]),
            Received::Shed(_) => panic!("unexpected shed message"),
            Received::Batch | Received::Empty | Received::Drained => {
                Ok(std::iter::from_fn(|| self.batch.pop())
                    .map(|envelope| envelope.message)
                    .collect())
            }
        }
    }

    /// Performs one receive call and returns its messages. Panics on a signal.
    fn take(&mut self) -> Vec<M> {
        self.recv().unwrap_or_else(|_| panic!("unexpected signal"))
    }

    /// Receives until the mailbox is empty.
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

    /// Polls the mailbox as the actor does, and returns whether there was nothing to receive.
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
            .poll_recv(&mut self.batch, &self.dequeued, IdleBuffers::Free, &mut cx)
        {
            Poll::Ready(Received::Drained) | Poll::Pending => true,
            Poll::Ready(received) => {
                self.prefetched = Some(received);
                false
            }
        }
    }
}

/// Pushes a message and asserts that it is accepted without an eviction.
#[track_caller]
fn push_ok<M>(mailbox: &Mailbox<M>, message: M) {
    match mailbox.push(Envelope::new(message)) {
        Ok(None) => {}
        Ok(Some(_)) => panic!("unexpected eviction"),
        Err(refused) => panic!("refused: {:?}", refused.reason),
    }
}

/// Pushes a message. Returns the evicted message, if any, or the refused one, with the reason.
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

/// Returns the single evicted message and the reason for its eviction.
fn into_parts<M>(evicted: Evicted<M>) -> (M, EvictionReason) {
    assert!(evicted.additional.is_empty(), "expected a single eviction");
    (evicted.envelope.message, evicted.reason)
}

/// Polls `reservation` once.
fn reserve<M>(
    mailbox: &Mailbox<M>,
    reservation: &mut Reservation,
    waker: &Waker,
) -> Poll<Result<(), RefusalReason>> {
    mailbox.poll_reserve(reservation, &mut Context::from_waker(waker), &|| false)
}

/// A waker that counts its wakeups.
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
