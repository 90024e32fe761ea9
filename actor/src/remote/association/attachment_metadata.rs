//! Conversion between message attachments and wire metadata: reply ID, timeout and criticality.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::Criticality;
use greenroom_resilience::deadline::Deadline;
use tokio::time::Instant;

use crate::environment::Environment;
use crate::mailbox::{Attachment, StartDecision};
use crate::refs::DEFAULT_TIMEOUT;
use crate::remote::wire::MessageMetadata;
use crate::time::instant_after;

impl MessageMetadata {
    /// Builds the metadata of an outgoing message. `reply_id` is set if the message is an ask.
    pub(in crate::remote) fn new(
        attachment: &dyn Attachment,
        reply_id: Option<u64>,
        environment: &Environment,
    ) -> Self {
        let timeout = match reply_id {
            Some(_) => {
                let deadline = attachment.deadline(environment);
                Some(deadline.map_or(DEFAULT_TIMEOUT, |deadline| deadline.remaining()))
            }
            None => {
                let deadline = attachment.start_deadline();
                deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
            }
        };

        Self {
            reply_id: reply_id.and_then(NonZeroU64::new),
            timeout_micros: timeout.map(|timeout| {
                let micros = u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX);
                NonZeroU64::MIN.saturating_add(micros)
            }),
            criticality: attachment.criticality().into(),
        }
    }

    /// Converts received metadata into the `Attachment` that carries a message's deadline and
    /// criticality through the local mailbox. The timeout counts from `sent_at`.
    pub(in crate::remote) fn into_attachment(
        self,
        sent_at: Instant,
        reply: Option<Arc<dyn Attachment>>,
    ) -> Arc<dyn Attachment> {
        let deadline = self.timeout_micros.map(|timeout| {
            let timeout = Duration::from_micros(timeout.get());
            sent_at
                .checked_add(timeout)
                .unwrap_or_else(|| instant_after(timeout))
        });

        Arc::new(RemoteAttachment {
            reply,
            deadline,
            criticality: self.criticality.into(),
        })
    }
}

/// The context that accompanies a message from the peer through the mailbox. The sender's timer
/// does not run on this node, so the deadline is checked when the handler is about to start.
struct RemoteAttachment {
    reply: Option<Arc<dyn Attachment>>,
    deadline: Option<Instant>,
    criticality: Criticality,
}

impl Attachment for RemoteAttachment {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.reply.as_deref()
    }

    fn on_start(&self, instance: u32) -> StartDecision {
        match self.deadline {
            Some(deadline) if Instant::now() >= deadline => StartDecision::Expired,
            _ => self
                .inner()
                .map_or(StartDecision::Proceed, |inner| inner.on_start(instance)),
        }
    }

    fn start_deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn criticality(&self) -> Criticality {
        self.criticality
    }

    fn deadline(&self, _environment: &Environment) -> Option<Deadline> {
        // Work that continues after the reply is not bound by the caller's deadline.
        let is_awaited = self
            .reply
            .as_ref()
            .is_some_and(|reply| !reply.is_finished());
        self.deadline.filter(|_| is_awaited).map(Deadline::at)
    }
}
