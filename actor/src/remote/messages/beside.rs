//! What travels beside a message: who waits for an answer, until when, and how much that matters.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::Criticality;
use greenroom_resilience::deadline::Deadline;
use tokio::time::Instant;

use crate::environment::Environment;
use crate::mailbox::{Attachment, Begin};
use crate::refs::DEFAULT_TIMEOUT;
use crate::remote::wire::Beside;
use crate::time::later;

impl Beside {
    /// What a message takes along, whose reply has that number if it is an ask.
    pub(in crate::remote) fn new(
        attachment: &dyn Attachment,
        reply: Option<u64>,
        environment: &Environment,
    ) -> Self {
        let until = match reply {
            Some(_) => {
                let deadline = attachment.deadline(environment);
                Some(deadline.map_or(DEFAULT_TIMEOUT, |deadline| deadline.remaining()))
            }
            None => {
                let until = attachment.begin_by();
                until.map(|until| until.saturating_duration_since(Instant::now()))
            }
        };
        Self {
            reply: reply.and_then(NonZeroU64::new),
            within: until.map(|time| {
                let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
                NonZeroU64::MIN.saturating_add(micros)
            }),
            class: attachment.criticality().into(),
        }
    }

    /// The same beside a message that was sent then.
    pub(in crate::remote) fn attach(
        self,
        sent: Instant,
        reply: Option<Arc<dyn Attachment>>,
    ) -> Arc<dyn Attachment> {
        let until = self.within.map(|within| {
            let within = Duration::from_micros(within.get());
            sent.checked_add(within).unwrap_or_else(|| later(within))
        });
        Arc::new(Sent {
            reply,
            until,
            criticality: self.class.into(),
        })
    }
}

/// Beside a message of another node, whose alarm does not ring here.
struct Sent {
    reply: Option<Arc<dyn Attachment>>,
    until: Option<Instant>,
    criticality: Criticality,
}

impl Attachment for Sent {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.reply.as_deref()
    }

    fn begin(&self, instance: u32) -> Begin {
        match self.until {
            Some(until) if Instant::now() >= until => Begin::Expired,
            _ => self
                .inner()
                .map_or(Begin::Go, |inner| inner.begin(instance)),
        }
    }

    fn begin_by(&self) -> Option<Instant> {
        self.until
    }

    fn criticality(&self) -> Criticality {
        self.criticality
    }

    fn deadline(&self, _environment: &Environment) -> Option<Deadline> {
        // What is done after the answer does not end with the asker's patience.
        let is_awaited = self.reply.as_ref().is_some_and(|reply| !reply.is_over());
        self.until.filter(|_| is_awaited).map(Deadline::at)
    }
}
