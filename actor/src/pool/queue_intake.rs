//! Sends messages to the queue that the workers of a pool share.

use std::any::type_name;
use std::iter::once;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::failure::catch_panic;
use crate::mailbox::{
    Envelope, Evicted, EvictionReason, Mailbox, RefusalReason, Refused, Reservation, SharedQueue,
    attach_current_span,
};
use crate::refs::Undelivered;
use crate::tree::{AnyCell, is_insider};

/// The senders' side of a shared queue. The supervisor stands in for the queue's actor: its
/// insiders can send during a stop, and dead letters have its path.
pub(super) struct QueueIntake<M> {
    pub(super) queue: Arc<SharedQueue<M>>,
    pub(super) supervisor: Arc<dyn AnyCell>,
    pub(super) is_traced: bool,
    pub(super) describe: fn(&M) -> &'static str,
}

impl<M: Send + 'static> QueueIntake<M> {
    /// Queues `job` with `push`, and wakes a worker for it.
    #[inline]
    pub(super) fn send(
        &self,
        mut job: Envelope<M>,
        push: impl FnOnce(&Mailbox<M>, Envelope<M>) -> Result<Option<Evicted<M>>, Refused<M>>,
    ) -> Result<(), Undelivered<M>> {
        if self.is_traced {
            attach_current_span(&mut job.attachment);
        }

        self.finish(push(self.queue.jobs(), job))
    }

    /// Like [`send`](Self::send), but without an envelope, which saves copies of the message.
    pub(super) fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        self.finish(self.queue.jobs().tell(message))
    }

    #[inline(always)]
    fn finish(&self, pushed: Result<Option<Evicted<M>>, Refused<M>>) -> Result<(), Undelivered<M>> {
        if matches!(pushed, Ok(None)) {
            self.queue.wake_worker();
            return Ok(());
        }

        let evicted = match pushed {
            Ok(evicted) => evicted,
            Err(refused) if refused.reason == RefusalReason::Stopped && self.is_insider() => {
                self.queue.jobs().push_from_insider(refused.envelope)?
            }
            Err(refused) => return Err(refused.into()),
        };

        self.queue.wake_worker();
        if let Some(evicted) = evicted {
            self.dead_letter(evicted);
        }
        Ok(())
    }

    pub(super) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let jobs = self.queue.jobs();
        jobs.poll_reserve(reservation, cx, &|| self.is_insider())
    }

    fn is_insider(&self) -> bool {
        is_insider(self.supervisor.header())
    }

    #[cold]
    fn dead_letter(&self, evicted: Evicted<M>) {
        let refusal = match evicted.reason {
            EvictionReason::Overflow => RefusalReason::Overflow,
            EvictionReason::Displaced | EvictionReason::Coalesced => RefusalReason::Displaced,
        };

        let header = self.supervisor.header();
        for job in once(evicted.envelope).chain(evicted.additional) {
            let variant = catch_panic(|| (self.describe)(&job.message));
            let variant = variant.unwrap_or_else(|_| type_name::<M>());
            if let Some(attachment) = &job.attachment {
                attachment.on_refused(refusal);
            }

            let sink = &header.environment.dead_letters;
            let reason = refusal.dead_letter_reason();
            sink.record(|| header.path(), variant, reason, Some(job.message));
        }
    }
}
