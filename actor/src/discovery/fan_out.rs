//! [`FanOut`]: sends a message to many actors, with a policy for those that are slow.

use std::any::type_name;
use std::sync::{Arc, Weak};

use futures::future::join_all;

#[cfg(feature = "remote")]
use super::outbox::Outbox;
use super::roster::Identity;
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::refs::{ActorRef, SendError, TrySendError};

/// The policy that applies when a subscriber's mailbox is full.
///
/// For a remote or sharded subscriber, it applies once another 1,024 messages wait on this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum SlowSubscriber {
    /// The subscriber misses the message, which is counted and becomes a dead letter. This is the
    /// default, so that a slow subscriber does not delay the publisher.
    #[default]
    Miss,
    /// The publisher waits for capacity, up to the default timeout. After that the subscriber
    /// misses the message.
    Wait,
    /// The subscriber is unsubscribed. The message is counted and becomes a dead letter.
    Remove,
}

/// The result of publishing one message. Each peer with which a topic is shared counts as one
/// subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PublishReport {
    /// The number of subscribers that accepted the message. A mailbox whose overflow policy drops
    /// messages may still have turned it into a dead letter.
    pub delivered: usize,
    /// The number of subscribers that missed the message.
    pub missed: usize,
    /// The number of subscribers that were unsubscribed because they were too slow or are stopping.
    pub removed: usize,
}

/// The queue that takes the messages for one recipient.
pub(super) enum Destination<M> {
    Mailbox(ActorRef<M>),
    #[cfg(feature = "remote")]
    Outbox(Arc<Outbox<M>>),
}

impl<M: Send + 'static> Destination<M> {
    pub(super) fn of(actor: &ActorRef<M>) -> Self {
        #[cfg(feature = "remote")]
        if actor.inner().is_remote() || is_sharded(actor) {
            return Self::Outbox(Outbox::of(actor));
        }

        Self::Mailbox(actor.clone())
    }

    fn try_send(&self, message: M) -> Result<(), TrySendError<M>> {
        match self {
            Self::Mailbox(actor) => actor.try_tell(message),
            #[cfg(feature = "remote")]
            Self::Outbox(outbox) => outbox.try_send(message),
        }
    }

    async fn send(&self, message: M) -> Result<(), SendError<M>> {
        match self {
            Self::Mailbox(actor) => actor.tell(message).await,
            #[cfg(feature = "remote")]
            Self::Outbox(outbox) => outbox.send(message).await,
        }
    }

    fn record_lost(&self, publisher: &Weak<Environment>, reason: DeadLetterReason, message: M) {
        match self {
            Self::Mailbox(actor) => {
                // Fall back to the subscriber's system if the publisher's has been dropped.
                let environment = publisher
                    .upgrade()
                    .unwrap_or_else(|| Arc::clone(actor.inner().environment()));

                let dead_letters = &environment.dead_letters;
                dead_letters.record(|| actor.path(), type_name::<M>(), reason, Some(message));
            }
            #[cfg(feature = "remote")]
            Self::Outbox(outbox) => outbox.record_lost(reason, Some(message)),
        }
    }
}

/// Returns whether `actor` stands for the key of a sharded actor.
#[cfg(feature = "remote")]
pub(crate) fn is_sharded<M: Send + 'static>(actor: &ActorRef<M>) -> bool {
    let target = actor.inner();
    target.narrowed_from().unwrap_or(&**target).is_sharded()
}

impl<M> Clone for Destination<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Mailbox(actor) => Self::Mailbox(actor.clone()),
            #[cfg(feature = "remote")]
            Self::Outbox(outbox) => Self::Outbox(Arc::clone(outbox)),
        }
    }
}

/// An actor or a peer that a message is being sent to.
pub(super) struct Recipient<M> {
    /// The identity in the roster, or `None` for a peer.
    pub(super) identity: Option<Identity>,
    pub(super) destination: Destination<M>,
}

impl<M> Clone for Recipient<M> {
    fn clone(&self) -> Self {
        Self {
            destination: self.destination.clone(),
            ..*self
        }
    }
}

/// The progress of sending one message to its recipients.
pub(super) struct FanOut<'a, M> {
    publisher: &'a Weak<Environment>,
    /// The recipients to wait for, with their copies of the message.
    waiting: Vec<(Recipient<M>, M)>,
    pub(super) report: PublishReport,
    /// The recipients that are too slow or are stopping.
    pub(super) removed: Vec<Recipient<M>>,
}

impl<'a, M: Send + 'static> FanOut<'a, M> {
    pub(super) fn new(publisher: &'a Weak<Environment>) -> Self {
        Self {
            publisher,
            waiting: Vec::new(),
            report: PublishReport::default(),
            removed: Vec::new(),
        }
    }

    /// Sends `message` if `recipient` has capacity, and otherwise applies `on_slow`.
    #[inline]
    pub(super) fn offer(&mut self, recipient: &Recipient<M>, on_slow: SlowSubscriber, message: M) {
        match recipient.destination.try_send(message) {
            Ok(()) => self.report.delivered += 1,
            Err(error) => self.on_refused(recipient.clone(), on_slow, error),
        }
    }

    #[cold]
    fn on_refused(
        &mut self,
        recipient: Recipient<M>,
        on_slow: SlowSubscriber,
        error: TrySendError<M>,
    ) {
        match (error, on_slow) {
            (TrySendError::Stopped(_), _) => self.remove(recipient),
            (TrySendError::Full(message), SlowSubscriber::Wait) => {
                self.waiting.push((recipient, message));
            }
            (TrySendError::Full(message), SlowSubscriber::Miss) => {
                self.miss(&recipient, DeadLetterReason::SubscriberFull, Some(message));
            }
            (TrySendError::Full(message), SlowSubscriber::Remove) => {
                let reason = DeadLetterReason::SubscriberFull;
                let destination = &recipient.destination;
                destination.record_lost(self.publisher, reason, message);
                self.remove(recipient);
            }
            (error, _) => self.miss(&recipient, DeadLetterReason::Lost, error.into_message()),
        }
    }

    /// Waits concurrently for the full queues whose policy is [`SlowSubscriber::Wait`].
    pub(super) async fn finish(&mut self) {
        if self.waiting.is_empty() {
            return;
        }

        let waiting = std::mem::take(&mut self.waiting);
        let sends = waiting.into_iter().map(async |(recipient, message)| {
            let result = recipient.destination.send(message).await;
            (recipient, result)
        });

        for (recipient, result) in join_all(sends).await {
            match result {
                Ok(()) => self.report.delivered += 1,
                Err(SendError::Stopped(_)) => self.remove(recipient),
                Err(SendError::Unprocessable(message)) => {
                    self.miss(&recipient, DeadLetterReason::Lost, Some(message));
                }
                Err(error) => {
                    let reason = DeadLetterReason::SubscriberFull;
                    self.miss(&recipient, reason, error.into_message());
                }
            }
        }
    }

    /// Counts a missed message. If it is gone, the adapter that consumed it has recorded it.
    fn miss(&mut self, recipient: &Recipient<M>, reason: DeadLetterReason, message: Option<M>) {
        self.report.missed += 1;
        if let Some(message) = message {
            let destination = &recipient.destination;
            destination.record_lost(self.publisher, reason, message);
        }
    }

    fn remove(&mut self, recipient: Recipient<M>) {
        self.report.removed += 1;
        self.removed.push(recipient);
    }
}
