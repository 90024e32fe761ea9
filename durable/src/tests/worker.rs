//! [`Worker`]: an entity that runs tasks, and whose state is the log of what it has handled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom::Failure;
use greenroom::codec::{self, CodecError};
use greenroom_resilience::{Backoff, Jitter};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::attempt::{AttemptFuture, StepError, Task, TaskKind, TaskOutcome};
use crate::entity::context::EntityContext;
use crate::entity::context::starts::{NewTask, Then};
use crate::entity::definition::{DurableEntity, EncodedOutcome, Output};

pub(super) const MAX_ATTEMPTS: u32 = 3;
pub(super) const BACKOFF: Duration = Duration::from_millis(150);

/// A task, whose result is its ID.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) is_limited: bool,
    pub(super) duration: Duration,
    /// The attempts that fail before one succeeds or refuses.
    pub(super) failures: u32,
    pub(super) refuses: bool,
    /// Whether the handler of its outcome fails once, which puts that into the queue.
    pub(super) is_handled_late: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Command {
    /// Replies with the log.
    Read,
    /// Starts, replaces or cancels the task with this name.
    Set(String, Option<Job>),
    Work(Job),
    End(Job, TaskOutcome<u64>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Entry {
    Set {
        name: String,
        job: Option<Job>,
        had_task: bool,
    },
    End(Job, TaskOutcome<u64>),
}

/// What has happened outside the store, by the ID of the job.
#[derive(Default)]
pub(super) struct World {
    pub(super) attempts: BTreeMap<u64, Vec<(Instant, Task)>>,
    /// When the handler of the outcome has last run.
    pub(super) ends: BTreeMap<u64, Instant>,
    failed_handlers: BTreeSet<u64>,
}

#[derive(Clone, Default)]
pub(super) struct Worker(pub(super) Arc<Mutex<World>>);

impl DurableEntity for Worker {
    const NAME: &'static str = "workers";

    type Key = u32;
    type State = Vec<Entry>;
    type Event = Entry;
    type ProjectedState = !;
    type Command = Command;

    fn apply(log: &mut Vec<Entry>, entry: &Entry) {
        log.push(entry.clone());
    }

    fn describe(_: &Command) -> &'static str {
        "command"
    }

    async fn dispatch(
        &mut self,
        command: Command,
        context: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        match command {
            Command::Read => return Output::new(Self::REPLY_VERSION, context.state(), None),
            Command::Work(_) => return Err(Failure::message("it is a task")),
            Command::Set(name, job) => {
                let had_task = context.has_task(&name);
                if let Some(job) = job {
                    let kind = if job.is_limited { "limited" } else { "free" };
                    let task = context.replace_task(&name);
                    let key = (job.id % 3).to_string();
                    let started = NewTask::start::<u64>(task, kind, &key, &Command::Work(job));
                    let handler = Command::End(job, TaskOutcome::Done(u64::MAX));
                    Then::set_handler::<u64>(started.then(), &handler);
                } else {
                    context.cancel_task(&name);
                }

                context.persist(Entry::Set {
                    name,
                    job,
                    had_task,
                });
            }
            Command::End(job, outcome) => {
                let mut world = self.0.lock();
                if job.is_handled_late {
                    let is_first_attempt = world.failed_handlers.insert(job.id);
                    if is_first_attempt {
                        return Err(Failure::message("it fails for now"));
                    }
                }

                world.ends.insert(job.id, Instant::now());
                context.persist(Entry::End(job, outcome));
            }
        }

        Output::new(Self::REPLY_VERSION, &(), None)
    }

    fn task_kinds() -> Vec<TaskKind> {
        let kind = |name, max_per_key| TaskKind {
            max_attempts: Some(MAX_ATTEMPTS),
            backoff: Backoff::constant(BACKOFF).jitter(Jitter::None),
            max_per_key,
            ..TaskKind::new(name)
        };
        vec![kind("free", None), kind("limited", Some(1))]
    }

    fn attempt_task(Self(world): Self, command: Command, task: Task) -> Option<AttemptFuture> {
        let Command::Work(job) = command else {
            return None;
        };

        Some(Box::pin(async move {
            let fails = task.attempt <= job.failures;
            let attempt = (Instant::now(), task);
            world
                .lock()
                .attempts
                .entry(job.id)
                .or_default()
                .push(attempt);

            sleep(job.duration).await;
            match (fails, job.refuses) {
                (true, _) => Err(StepError::unknown("down")),
                (false, true) => Err(StepError::confirmed_refusal("no")),
                (false, false) => Ok(codec::encode(Self::REPLY_VERSION, &job.id)),
            }
        }))
    }

    fn set_outcome(command: &mut Command, outcome: EncodedOutcome) -> Result<bool, CodecError> {
        let Command::End(_, argument) = command else {
            return Ok(false);
        };

        *argument = outcome.decode()?;
        Ok(true)
    }
}
