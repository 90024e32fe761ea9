//! Decides whether a task is attempted again, and when.

use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::CodecError;
use greenroom_protocols::internal::retry_delay;
use greenroom_resilience::{Backoff, Jitter};

use crate::attempt::{MAX_UNCONFIRMED_REFUSALS, StepError, TaskError, TaskKind, TaskState};
use crate::shard::commit::Progress;
use crate::store::records::Position;
use crate::store::task_records::StoredTask;
use crate::wall_time::WallTime;
use crate::wire::{Sequel, shorten};

/// The delay of a task whose arguments this release cannot decode.
const UNDECODABLE_DELAY: Duration = Duration::from_secs(10);

/// The delay of a suspect that has not got its turn.
const POSTPONEMENT: Backoff = Backoff::constant(Duration::from_secs(20)).jitter(Jitter::Equal);

/// The crashes in a row from which a task is suspected of causing them.
const SUSPECT_AFTER: u32 = 2;

/// The crashes in a row at which a task is parked. Another task can cause [`SUSPECT_AFTER`] crashes
/// before it is suspected itself, so that many more must not suffice.
const PARK_AFTER: u32 = 2 * SUSPECT_AFTER + 1;

/// Why an attempt has no result.
pub(crate) enum Setback {
    Failed(StepError),
    /// The task was cancelled, or the node is giving up its shard or has lost its lease.
    Interrupted,
    /// An earlier owner of the shard has begun the attempt, and has not stored its end.
    Crashed,
    /// Like `Interrupted`, before the method of the task was called. This counts as no attempt.
    NotStarted,
    /// Another suspect is running. This counts as no attempt either.
    Postponed,
    /// Nor does this.
    Undecodable(CodecError),
}

impl StoredTask {
    /// Returns whether the task may be what ends the processes that it runs in.
    pub(crate) const fn is_suspect(&self) -> bool {
        self.crashes >= SUSPECT_AFTER
    }

    /// Returns the task as it is after an operator has asked for an attempt at the wall time `now`,
    /// or `None` if it is due anyway.
    pub(crate) fn retried(&self, now: WallTime) -> Option<Self> {
        if self.summary.position.due() <= now {
            return None;
        }

        let mut task = self.clone();
        task.summary.position = Position::due_at(now, task.summary.position.id);
        task.summary.state = TaskState::Pending;
        Some(task)
    }
}

impl Setback {
    /// Returns what follows for `task` at the wall time `now`. `progress` is that before this
    /// attempt, and `random` is for the jitter.
    pub(crate) fn sequel(
        self,
        kind: &TaskKind,
        task: &StoredTask,
        progress: Progress,
        now: WallTime,
        random: u64,
    ) -> Sequel {
        let mut next = task.clone();
        let is_unconfirmed = matches!(self, Self::Failed(StepError::Refused(_)));
        let has_crashed = matches!(self, Self::Crashed);

        let error = match self {
            Self::NotStarted => return retry(next, now, Duration::ZERO),
            Self::Postponed => {
                let delay = retry_delay(&POSTPONEMENT, 1, Duration::ZERO, random);
                return retry(next, now, delay);
            }
            Self::Undecodable(error) => {
                next.summary.set_error(&error.to_string());
                return retry(next, now, UNDECODABLE_DELAY);
            }
            Self::Failed(error) if progress == Progress::MayHaveRun => {
                error.after_unknown_attempt()
            }
            Self::Failed(error) => error,
            Self::Interrupted => StepError::unknown("the node has interrupted the attempt"),
            Self::Crashed => StepError::unknown("the node was lost during the attempt"),
        };
        let text = shorten(error.text().to_owned());
        if error.is_refusal() {
            return Sequel::End(Err(TaskError::Refused(text)));
        }

        next.summary.attempts = task.summary.attempts.saturating_add(1);
        next.refusals = if is_unconfirmed { task.refusals + 1 } else { 0 };
        next.crashes = if has_crashed { task.crashes + 1 } else { 0 };

        let is_exhausted = match kind.max_attempts {
            Some(max_attempts) => next.summary.attempts >= max_attempts,
            None => next.refusals >= MAX_UNCONFIRMED_REFUSALS,
        };
        if is_exhausted {
            return Sequel::End(Err(TaskError::Exhausted(text)));
        }

        next.summary.set_error(&text);
        if next.crashes >= PARK_AFTER {
            next.summary.state = TaskState::Parked;
            return retry(next, now, Duration::MAX);
        }

        let requested = error.requested_delay();
        let delay = retry_delay(&kind.backoff, next.summary.attempts, requested, random);
        retry(next, now, delay)
    }
}

fn retry(mut task: StoredTask, now: WallTime, delay: Duration) -> Sequel {
    let due = (now + delay).min(WallTime::LATEST);

    // A new position keeps a repeat of this end from taking effect.
    let position = &mut task.summary.position;
    *position = Position::due_at(due.max(position.due().successor()), position.id);
    Sequel::Retry(Arc::new(task))
}
