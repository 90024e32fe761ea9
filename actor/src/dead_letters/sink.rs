//! Records dead letters: updates the counters, writes the log and notifies subscribers.

use std::any::{Any, type_name};
use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::Stream;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::sync::{Semaphore, mpsc};

use super::dead_letter::{DeadLetter, DeadLetterReason};
use crate::failure::suppress_panic;
use crate::id::ActorPath;
use crate::sync::Mutex;

/// The most dead letters that are logged as warnings per second.
const LINES_PER_SECOND: u32 = 10;

/// The collector of one system's dead letters.
pub(crate) struct DeadLetterSink {
    counts: [AtomicU64; DeadLetterReason::COUNT],
    subscribers: Mutex<Vec<Subscriber>>,
    subscriber_count: AtomicUsize,
    log_limiter: Mutex<WarningLimiter>,
    /// The names of the message types whose senders recover from a loss.
    loss_tolerant: Mutex<BTreeSet<&'static str>>,
}

impl Default for DeadLetterSink {
    fn default() -> Self {
        Self {
            counts: Default::default(),
            subscribers: Mutex::default(),
            subscriber_count: AtomicUsize::default(),
            log_limiter: Mutex::new(WarningLimiter::per_second(LINES_PER_SECOND)),
            loss_tolerant: Mutex::default(),
        }
    }
}

#[derive(Clone)]
struct Subscriber {
    sender: mpsc::Sender<DeadLetter>,
    missed: Arc<AtomicU64>,
}

/// The actor path and message type to report in the dead letter of a message between nodes. They
/// are stored separately because a lost message may exist only as encoded bytes.
#[cfg(feature = "remote")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Recipient {
    pub(crate) path: ActorPath,
    pub(crate) message_type: &'static str,
    /// Whether senders to this actor recover from lost messages themselves. If so, its dead letters
    /// are logged at DEBUG instead of WARN, as are those of the types that the sink tolerates.
    pub(crate) is_loss_tolerant: bool,
}

#[cfg(feature = "remote")]
impl Recipient {
    /// Returns a placeholder recipient for an actor that has terminated and is no longer known.
    pub(crate) fn unknown() -> Self {
        Self {
            path: ActorPath::root("(terminated)"),
            message_type: "(unknown)",
            is_loss_tolerant: false,
        }
    }
}

/// A type-erased message that is boxed only if a subscriber needs it.
trait Payload {
    fn discard(&mut self);

    fn take_boxed(&mut self) -> Option<Box<dyn Any + Send>>;
}

impl<M: Send + 'static> Payload for Option<M> {
    fn discard(&mut self) {
        *self = None;
    }

    fn take_boxed(&mut self) -> Option<Box<dyn Any + Send>> {
        Some(Box::new(self.take()?))
    }
}

impl DeadLetterSink {
    pub(crate) fn tolerate_loss(&self, message_type: &'static str) {
        self.loss_tolerant.lock().insert(message_type);
    }

    pub(crate) fn tolerates_loss(&self, message_type: &'static str) -> bool {
        self.loss_tolerant.lock().contains(message_type)
    }

    /// Counts and logs an unhandled message, and publishes it to the subscribers.
    ///
    /// If there are no subscribers, drops the message and catches any panic in its destructor. The
    /// caller must not hold a lock.
    pub(crate) fn record<M: Send + 'static>(
        &self,
        target: impl Fn() -> ActorPath,
        variant: &'static str,
        reason: DeadLetterReason,
        mut message: Option<M>,
    ) {
        self.record_erased(&target, type_name::<M>(), variant, reason, &mut message);
    }

    /// Like [`record`](Self::record), for a message whose value is no longer available.
    pub(crate) fn record_consumed(
        &self,
        target: &dyn Fn() -> ActorPath,
        message_type: &'static str,
        variant: &'static str,
        reason: DeadLetterReason,
    ) {
        self.record_erased(target, message_type, variant, reason, &mut None::<()>);
    }

    fn record_erased(
        &self,
        target: &dyn Fn() -> ActorPath,
        message_type: &'static str,
        variant: &'static str,
        reason: DeadLetterReason,
        message: &mut dyn Payload,
    ) {
        self.counts[reason.index()].fetch_add(1, Ordering::Relaxed);

        // Release the locks before logging: a tracing subscriber is user code and may re-enter this
        // function.
        if self.tolerates_loss(message_type) {
            logging::debug!(target = %target(), message_type, variant, %reason, "dead letter");
        } else {
            let admitted = self.log_limiter.lock().admit();
            if let Some(suppressed) = admitted {
                let target = target();
                logging::warn!(%target, message_type, variant, %reason, suppressed, "dead letter");
            }
        }

        self.notify_subscribers(target, message_type, variant, reason, message);
    }

    fn notify_subscribers(
        &self,
        target: &dyn Fn() -> ActorPath,
        message_type: &'static str,
        variant: &'static str,
        reason: DeadLetterReason,
        message: &mut dyn Payload,
    ) {
        if self.subscriber_count.load(Ordering::Acquire) == 0 {
            suppress_panic(|| message.discard());
            return;
        }

        let dead_letter = DeadLetter {
            target: target(),
            message_type,
            variant,
            reason,
            message: Arc::new(Mutex::new(message.take_boxed())),
        };
        self.publish(dead_letter);
    }

    /// Records `count` dead letters whose values are not available.
    ///
    /// All are counted, but at most 10,000 are published to subscribers, because a remote peer can
    /// influence `count`.
    #[cfg(feature = "remote")]
    pub(crate) fn record_many(
        &self,
        node: &str,
        recipient: &Recipient,
        reason: &DeadLetterReason,
        count: u64,
    ) {
        const MAX_RECORDED_INDIVIDUALLY: u64 = 10_000;

        if count == 0 {
            return;
        }

        self.counts[reason.index()].fetch_add(count, Ordering::Relaxed);

        let target = &recipient.path;
        let message_type = recipient.message_type;
        if recipient.is_loss_tolerant || self.tolerates_loss(message_type) {
            // These do not use up the rate limit, which would hide the loss of other messages.
            logging::debug!(node, %target, message_type, %reason, count, "dead letter");
        } else {
            let admitted = self.log_limiter.lock().admit();
            if let Some(suppressed) = admitted {
                logging::warn!(
                    node, %target, message_type, %reason, count, suppressed, "dead letter"
                );
            }
        }

        for _ in 0..count.min(MAX_RECORDED_INDIVIDUALLY) {
            let path = || target.clone();
            self.notify_subscribers(&path, message_type, "", reason.clone(), &mut None::<()>);
        }
    }

    pub(crate) fn counts(&self) -> DeadLetterCounts {
        // The indices are those of `DeadLetterReason::index`.
        let count = |index: usize| self.counts[index].load(Ordering::Relaxed);
        DeadLetterCounts {
            stopped: count(0),
            failed: count(1),
            killed: count(2),
            expired: count(3),
            overflow: count(4),
            displaced: count(5),
            stale: count(6),
            lost: count(7),
            subscriber_full: count(8),
            shed: count(9),
            unreachable: count(10),
            node_lost: count(11),
        }
    }

    pub(crate) fn subscribe(&self, capacity: usize) -> DeadLetters {
        let (sender, receiver) = mpsc::channel(capacity.clamp(1, Semaphore::MAX_PERMITS));
        let missed = Arc::new(AtomicU64::new(0));

        let mut subscribers = self.subscribers.lock();
        subscribers.push(Subscriber {
            sender,
            missed: Arc::clone(&missed),
        });
        self.subscriber_count
            .store(subscribers.len(), Ordering::Release);

        DeadLetters { receiver, missed }
    }

    fn publish(&self, dead_letter: DeadLetter) {
        // Send without holding the lock: sending wakes receivers, and a failed send may run the
        // message's destructor.
        let subscribers = self.subscribers.lock().clone();

        let mut has_closed = false;
        for subscriber in &subscribers {
            match subscriber.sender.try_send(dead_letter.clone()) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => {
                    subscriber.missed.fetch_add(1, Ordering::Relaxed);
                }
                Err(mpsc::error::TrySendError::Closed(_)) => has_closed = true,
            }
        }

        if has_closed {
            let mut subscribers = self.subscribers.lock();
            let disconnected: Vec<_> = subscribers
                .extract_if(.., |subscriber| subscriber.sender.is_closed())
                .collect();
            self.subscriber_count
                .store(subscribers.len(), Ordering::Release);
            drop(subscribers);

            // A closed channel may still hold dead letters that were sent while its receiver was
            // being dropped, and their destructors may panic.
            suppress_panic(move || drop(disconnected));
        }

        // This may be the last clone of the dead letter, which then drops the message.
        suppress_panic(move || drop((dead_letter, subscribers)));
    }
}

impl fmt::Debug for DeadLetterSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterSink")
            .field("counts", &self.counts())
            .finish_non_exhaustive()
    }
}

/// The number of dead letters since the system started, by [`DeadLetterReason`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
#[expect(
    missing_docs,
    reason = "each field is named after its DeadLetterReason"
)]
pub struct DeadLetterCounts {
    pub stopped: u64,
    pub failed: u64,
    pub killed: u64,
    pub expired: u64,
    pub overflow: u64,
    pub displaced: u64,
    pub stale: u64,
    pub lost: u64,
    pub subscriber_full: u64,
    /// Messages dropped by a mailbox with load shedding because they were queued for too long.
    pub shed: u64,
    pub unreachable: u64,
    /// Messages whose target node was lost after they were sent. They may have been handled.
    pub node_lost: u64,
}

impl DeadLetterCounts {
    /// Returns the number of dead letters for all reasons.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.by_reason().into_iter().map(|(_, count)| count).sum()
    }

    /// Returns the name and count of each reason.
    #[must_use]
    pub fn by_reason(&self) -> [(&'static str, u64); 12] {
        [
            ("stopped", self.stopped),
            ("failed", self.failed),
            ("killed", self.killed),
            ("expired", self.expired),
            ("overflow", self.overflow),
            ("displaced", self.displaced),
            ("stale", self.stale),
            ("lost", self.lost),
            ("subscriber_full", self.subscriber_full),
            ("shed", self.shed),
            ("unreachable", self.unreachable),
            ("node_lost", self.node_lost),
        ]
    }
}

/// A subscription to dead letters, usable as a [`Stream`].
///
/// The buffer is bounded. Dead letters that arrive while it is full are skipped and counted by
/// [`missed`](Self::missed).
#[derive(Debug)]
pub struct DeadLetters {
    receiver: mpsc::Receiver<DeadLetter>,
    missed: Arc<AtomicU64>,
}

impl DeadLetters {
    /// Waits for the next dead letter. Returns `None` once the system has been dropped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future loses no dead letter.
    pub async fn recv(&mut self) -> Option<DeadLetter> {
        self.receiver.recv().await
    }

    /// Returns the next dead letter without waiting, or `None` if the buffer is empty.
    pub fn try_recv(&mut self) -> Option<DeadLetter> {
        self.receiver.try_recv().ok()
    }

    /// Returns the number of dead letters that were skipped because the buffer was full.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.missed.load(Ordering::Relaxed)
    }
}

impl Stream for DeadLetters {
    type Item = DeadLetter;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<DeadLetter>> {
        self.receiver.poll_recv(cx)
    }
}
