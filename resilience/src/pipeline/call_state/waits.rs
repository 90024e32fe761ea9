//! Waits on the way in: for a turn, or until a call is tried again.

use std::task::{Context, Poll, ready};

use tokio::time::Instant;

use super::super::error::RejectReason;
use super::super::permits::Deadlines;
use super::super::pipeline::Shared;
use super::super::policy::Policy;
use super::super::rejection::PolicyRejection;
use super::{CallState, Stage};
use crate::deadline::Deadline;

impl CallState {
    /// Asks whether it is its turn before its wait is over.
    pub(in crate::pipeline) fn poll_queue(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), PolicyRejection>> {
        let acquired = ready!(self.permits.poll_queue(cx));
        self.stage = Stage::Admitting;
        Poll::Ready(acquired)
    }

    /// When a wait ends that would last so long: then, or with a time-out, or with the deadline of
    /// the task.
    pub(in crate::pipeline) fn wait_deadline(&self, wake_at: Instant) -> Instant {
        let deadline = Deadline::current_unenforced().map(Deadline::instant);
        let deadlines = self.permits.deadline().into_iter().chain(deadline);
        deadlines.fold(wake_at, Instant::min)
    }

    /// Goes on after a wait, unless a time-out or the deadline was first.
    pub(in crate::pipeline) fn finish_wait(
        &mut self,
        shared: &Shared,
        wake_at: Instant,
    ) -> Result<(), PolicyRejection> {
        let is_before_wake = |at: &Instant| *at < wake_at;
        let timeout_at = self.permits.deadline().filter(is_before_wake);
        let deadline = Deadline::current_unenforced().map(Deadline::instant);
        let deadline = deadline.filter(is_before_wake);
        match (timeout_at, deadline) {
            (Some(timeout_at), deadline) if deadline.is_none_or(|at| timeout_at <= at) => {
                Err(self.timeout_rejection(shared))
            }
            (_, Some(_)) => Err(RejectReason::DeadlineExceeded.into()),
            (_, None) => {
                self.stage = Stage::Admitting;
                self.permits.finish_wait()
            }
        }
    }

    /// What to say for the time-out whose time was up first; of two, for the outer one.
    pub(in crate::pipeline) fn timeout_rejection(&self, shared: &Shared) -> PolicyRejection {
        let Deadlines { call, attempt } = self.permits.deadlines.unwrap_or_default();
        let is_attempt_timeout =
            call.is_none_or(|call| attempt.is_some_and(|attempt| attempt < call));
        let configured = shared.policies.iter().find_map(|policy| match policy {
            Policy::AttemptTimeout(timeout) if is_attempt_timeout => {
                Some(RejectReason::AttemptTimeout(*timeout))
            }
            Policy::Timeout(timeout) if !is_attempt_timeout => {
                Some(RejectReason::Timeout(*timeout))
            }
            _ => None,
        });
        let reason = match self.options.timeout {
            Some(timeout) if !is_attempt_timeout => RejectReason::Timeout(timeout),
            _ => configured.expect("without a time-out nothing times out"),
        };
        reason.into()
    }
}
