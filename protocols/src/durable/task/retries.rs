//! Decides whether a task is attempted again, and when.

use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::CodecError;

use crate::durable::attempt::{StepError, TaskError, TaskKind};
use crate::durable::schedule::{MAX_MILLIS, millis};
use crate::durable::store::task_records::StoredTask;
use crate::durable::wire::{Sequel, shorten};
use crate::host::retry_delay;

/// The delay of a task whose arguments this release cannot decode.
const UNDECODABLE_DELAY: Duration = Duration::from_secs(10);

/// Why an attempt has no result. Only a failure counts toward `max_attempts`.
pub(crate) enum Setback {
    Failed(StepError),
    Undecodable(CodecError),
    /// The task was cancelled, or the node has lost its lease.
    Interrupted,
}

impl Setback {
    /// Returns what follows for `task` at the wall time `now`. `random` is for the jitter.
    pub(crate) fn sequel(
        self,
        kind: &TaskKind,
        task: &StoredTask,
        now: u64,
        random: u64,
    ) -> Sequel {
        let mut next = task.clone();
        let summary = &mut next.summary;

        let delay = match self {
            Self::Interrupted => Duration::ZERO,
            Self::Undecodable(error) => {
                summary.set_error(&error.to_string());
                UNDECODABLE_DELAY
            }
            Self::Failed(StepError::Refused(reason)) => {
                return Sequel::End(Err(TaskError::Refused(shorten(reason))));
            }
            Self::Failed(error) => {
                summary.attempts = summary.attempts.saturating_add(1);
                if kind.max_attempts.is_some_and(|max| summary.attempts >= max) {
                    let text = shorten(error.text().to_owned());
                    return Sequel::End(Err(TaskError::Exhausted(text)));
                }

                summary.set_error(error.text());
                let requested = error.requested_delay();
                retry_delay(&kind.backoff, summary.attempts, requested, random)
            }
        };

        // A new position keeps a repeat of this end from taking effect.
        let due = now.saturating_add(millis(delay)).min(MAX_MILLIS);
        summary.position.due = due.max(summary.position.due + 1);
        next.delay = Some(delay);
        Sequel::Retry(Arc::new(next))
    }
}
