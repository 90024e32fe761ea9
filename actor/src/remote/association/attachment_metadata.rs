//! Conversion between message attachments and wire metadata: reply ID, timeout and criticality.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::Criticality;
use greenroom_resilience::deadline::Deadline;
use tokio::time::Instant;

use crate::environment::Environment;
use crate::mailbox::{Attachment, StartDecision};
use crate::remote::wire::MessageMetadata;
use crate::time::saturating_instant_add;

impl MessageMetadata {
    /// Builds the metadata of an outgoing message. `reply_id` is set if the message is an ask.
    pub(in crate::remote) fn new(
        attachment: &dyn Attachment,
        reply_id: Option<u64>,
        environment: &Environment,
    ) -> Self {
        let time_until = |instant: Instant| instant.saturating_duration_since(Instant::now());
        let timeout = match reply_id {
            Some(_) => {
                let expires_at = attachment.expires_at(environment);
                Some(expires_at.map_or(environment.default_timeout, time_until))
            }
            None => attachment.start_deadline().map(time_until),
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

    /// Returns the end of the timeout of a message that was sent at `sent_at`.
    pub(in crate::remote) fn expires_at(self, sent_at: Instant) -> Option<Instant> {
        let timeout = Duration::from_micros(self.timeout_micros?.get());
        Some(saturating_instant_add(sent_at, timeout))
    }

    /// Converts received metadata into the `Attachment` that carries a message's time limits and
    /// criticality through the local mailbox. The timeout, and the time that was left until the
    /// caller's deadline, count from `sent_at`.
    pub(in crate::remote) fn into_attachment(
        self,
        sent_at: Instant,
        time_to_deadline: Option<Duration>,
        reply: Option<Arc<dyn Attachment>>,
    ) -> Arc<dyn Attachment> {
        Arc::new(RemoteAttachment {
            reply,
            expires_at: self.expires_at(sent_at),
            deadline: time_to_deadline.map(|left| saturating_instant_add(sent_at, left)),
            criticality: self.criticality.into(),
        })
    }
}

/// The context that accompanies a message from the peer through the mailbox. The sender's timer
/// does not run on this node, so the timeout is checked when the handler is about to start.
struct RemoteAttachment {
    reply: Option<Arc<dyn Attachment>>,
    expires_at: Option<Instant>,
    /// The deadline that the handler of an ask inherits.
    deadline: Option<Instant>,
    criticality: Criticality,
}

impl Attachment for RemoteAttachment {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.reply.as_deref()
    }

    fn on_start(&self, instance: u32) -> StartDecision {
        match self.expires_at {
            Some(expires_at) if Instant::now() >= expires_at => StartDecision::Expired,
            _ => self
                .inner()
                .map_or(StartDecision::Proceed, |inner| inner.on_start(instance)),
        }
    }

    fn start_deadline(&self) -> Option<Instant> {
        self.expires_at
    }

    fn expires_at(&self, _environment: &Environment) -> Option<Instant> {
        self.expires_at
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
