//! The task of a [`HostedType`] that carries out the jobs of its table of tasks.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortRegistration, Abortable, OptionFuture};
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_resilience::deadline::Deadline;
use tokio::time::{sleep, sleep_until, timeout};
use tracing::field::Empty;
use tracing::{Span, info_span};

use super::table::{Job, LaneRead};
use crate::durable::attempt::{StepError, TaskError, TaskKind};
use crate::durable::delivery::timers::CLOCK_CHECK_INTERVAL;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::schedule::{MAX_MILLIS, millis};
use crate::durable::shard::state::Ownership;
use crate::durable::shard::writes::RETRY_DELAYS;
use crate::durable::store::records::{Position, decode};
use crate::durable::store::task_records::{Callback, StoredTask, TaskKey, TaskSummary};
use crate::durable::wire::{
    AttemptEnd, DEFAULT_TIMEOUT, Refusal, Request, Sequel, TARGET, shorten,
};
use crate::host::{Retry, retry_delay};

/// The fewest and the most records in a page while the lanes of a shard are sought.
const PAGE_LENS: [usize; 2] = [2, 256];

/// The delay of a task whose arguments this release cannot decode.
const UNDECODABLE_DELAY: Duration = Duration::from_secs(10);

/// The number of failed attempts from which a task is logged.
const QUIET_ATTEMPTS: u32 = 5;

/// Why an attempt has no result. Only a failure counts toward `attempts`.
enum Setback {
    Failed(StepError),
    Undecodable(CodecError),
    /// The task was cancelled, or the node has lost its lease.
    Interrupted,
}

/// Ends the jobs together with the entity type.
struct CloseOnDrop<'a>(&'a HostedType);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.state.lock().tasks.remove_shards(|_| true);
    }
}

impl HostedType {
    pub(crate) async fn run_tasks(self: Arc<Self>) -> Infallible {
        let _guard = CloseOnDrop(&self);
        let sharding = self.runtime.sharding();
        let has_limits = self.entity_type.task_kinds.iter().any(TaskKind::is_limited);
        loop {
            let mut moved = pin!(sharding.routes_changed());
            let mut expiry = pin!(sleep_until(sharding.lease_expiry()));
            let epochs = sharding.owned_epochs(&self.name);
            let has_lease = epochs.iter().any(Option::is_some);
            self.state.lock().tasks.interrupt_unleased(&epochs);
            loop {
                let delay = self.spawn_jobs(has_lease);
                if has_limits {
                    self.wake.permits.notify_one();
                }
                tokio::select! {
                    biased;
                    () = &mut moved => break,
                    () = &mut expiry, if has_lease => break,
                    () = self.wake.tasks.notified() => {}
                    Some(()) = OptionFuture::from(delay.map(sleep)) => {}
                }
            }
        }
    }

    /// Returns the time until more may be due.
    fn spawn_jobs(self: &Arc<Self>, has_lease: bool) -> Option<Duration> {
        let now = self.wall_time();
        let mut state = self.state.lock();
        if has_lease {
            state.tasks.fill_slots(now);
        }
        let (jobs, next_due) = (state.tasks.take_jobs(), state.tasks.next_due(now));
        drop(state);
        for job in jobs {
            let (host, system) = (Arc::clone(self), self.runtime.system());
            match job {
                Job::Discover(ownership) => system.spawn_task(host.discover(ownership)),
                Job::Read(read) => system.spawn_task(host.read_lane(read)),
                Job::Attempt(ownership, task, stop) => {
                    system.spawn_task(host.run_attempt(ownership, task, stop))
                }
            };
        }
        Some(Duration::from_millis(
            (next_due? - now).min(CLOCK_CHECK_INTERVAL),
        ))
    }

    /// Finds the first task of each lane. It jumps over the rest, so a long lane delays no other.
    async fn discover(self: Arc<Self>, ownership: Ownership) {
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        let (mut keys, mut limit) = (TaskKey::all(), PAGE_LENS[0]);
        while self.state.lock().tasks.is_open(ownership) {
            let page = self.scan(ownership, keys.clone(), limit).await;
            let has_more = page.and_then(|page| {
                let (now, mut lanes) = (self.wall_time(), 0);
                for (key, _) in &page.records {
                    let task = TaskKey::decode(key)?;
                    lanes += usize::from(*key >= keys.start);
                    keys.start = task.and_later().end;
                    self.state.lock().tasks.add_stored(ownership, task, now);
                    if self.task_kind(task.kind).is_none() {
                        let error = format!("this release has no task `{}`", task.kind);
                        self.log_task_error(
                            "stored tasks wait for another release",
                            &Refusal::Failed(error),
                        );
                    }
                }
                limit = (4 * lanes).clamp(PAGE_LENS[0], PAGE_LENS[1]);
                Ok(page.has_more)
            });
            self.wake.tasks.notify_one();
            match has_more {
                Ok(true) => retry.reset(),
                Ok(false) => return self.state.lock().tasks.end_discovery(ownership),
                Err(refusal) => {
                    self.log_task_error("cannot read tasks; retrying", &refusal);
                    retry.wait().await;
                }
            }
        }
    }

    async fn read_lane(self: Arc<Self>, read: LaneRead) {
        let ownership = read.ownership;
        let page = self
            .scan(ownership, read.first().and_later(), 2 * read.slots)
            .await;
        let ended = page.and_then(|page| {
            let tasks = page
                .records
                .iter()
                .map(|(_, value)| decode::<StoredTask>(value));
            let mut tasks = tasks.collect::<Result<VecDeque<_>, _>>()?;
            let last = tasks.back().filter(|_| page.has_more);
            let rest = last.map(|it| it.summary.position).map(Position::successor);
            let mut state = self.state.lock();
            let shard = state.shards.owned(ownership)?;
            // The store can show a write that it has not acknowledged.
            tasks.retain(|it| shard.unwritten(&it.summary.queue_key().encode()).is_none());
            state.tasks.end_read(&read, tasks, rest, self.wall_time());
            Ok(())
        });
        if let Err(refusal) = ended {
            self.log_task_error("cannot read tasks; retrying", &refusal);
            // The lane waits without its slots, which other partitions can use.
            self.state
                .lock()
                .tasks
                .end_read(&read, VecDeque::new(), None, self.wall_time());
            self.wake.tasks.notify_one();
            sleep(*RETRY_DELAYS.end()).await;
            self.state
                .lock()
                .tasks
                .add_stored(ownership, read.first(), self.wall_time());
        }
        self.wake.tasks.notify_one();
    }

    fn task_kind(&self, name: &str) -> Option<&TaskKind> {
        self.entity_type
            .task_kinds
            .iter()
            .find(|it| it.name == name)
    }

    async fn run_attempt(
        self: Arc<Self>,
        ownership: Ownership,
        task: Arc<StoredTask>,
        stop: AbortRegistration,
    ) {
        let summary = &task.summary;
        let kind = self
            .task_kind(&summary.kind)
            .expect("only known kinds get a slot");
        let span = self.task_span(&task);
        let mut call = Box::pin(Abortable::new(
            self.call_task(ownership, kind, &task, &span),
            stop,
        ));
        // User code can also panic when it is dropped, at its timeout or after an interruption.
        let result = poll_fn(|cx| match catch_panic(|| call.as_mut().poll(cx)) {
            Ok(poll) => poll.map(|it| it.unwrap_or(Err(Setback::Interrupted))),
            Err(panic) => Poll::Ready(Err(Setback::Failed(panic.into()))),
        });
        let result = result.await;
        drop(catch_panic(move || drop(call)));
        self.log_attempt(summary, &result, span);
        if let Some(queue) = self.state.lock().tasks.kind(kind.name) {
            queue.end_attempt(&summary.key);
            queue.counters.attempts += 1;
            queue.counters.failures +=
                u64::from(!matches!(result, Ok(_) | Err(Setback::Interrupted)));
        }
        if kind.is_limited() {
            self.wake.permits.notify_one();
        }
        let sequel = match result {
            Ok(value) => Sequel::End(match &task.callback {
                Some(callback) => self.limit_result(callback, value),
                None => Ok(Bytes::new()),
            }),
            Err(setback) => self.after_setback(kind, &task, setback),
        };
        let end = Arc::new(AttemptEnd {
            owner: ownership.owner,
            task: Arc::clone(&task),
            sequel,
        });
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        let patience = self.config.attempt_timeout.saturating_add(DEFAULT_TIMEOUT);
        while self.state.lock().tasks.is_open(ownership) {
            let request = |reply| Request::EndAttempt(Arc::clone(&end), reply);
            let Err(unanswered) = self
                .runtime
                .ask(&self.name, &summary.entity, patience, request)
                .await
            else {
                break;
            };
            self.log_task_error(
                "cannot store the end of an attempt; retrying",
                &unanswered.refusal,
            );
            retry.wait().await;
        }
        if let Some(queue) = self.state.lock().tasks.kind(kind.name) {
            queue.free_slot(&summary.key);
            // Only a waiting task or the limiter has a use for the slot.
            if queue.key_count() > 0 || kind.is_limited() {
                self.wake.tasks.notify_one();
            }
        }
    }

    /// Calls the method of `task`, and returns its encoded result.
    async fn call_task(
        &self,
        ownership: Ownership,
        kind: &TaskKind,
        task: &StoredTask,
        span: &Span,
    ) -> Result<Result<Vec<u8>, CodecError>, Setback> {
        let attempt = task.summary.next_attempt(&self.name);
        let call = (self.entity_type.factory)(&task.summary.entity)
            .and_then(|it| it.attempt(&task.payload, attempt));
        let mut call = call.map_err(Setback::Undecodable)?;
        let call = poll_fn(|cx| {
            // Checked each time, because a paused process can get here before anything else.
            if self.leased_epoch(ownership.shard) != Ok(ownership.owner.epoch) {
                return Poll::Ready(Err(Setback::Interrupted));
            }
            span.in_scope(|| call.as_mut().poll(cx))
                .map_err(Setback::Failed)
        });
        let limit = kind.attempt_timeout;
        let late = |_| {
            StepError::Unknown(format!(
                "the attempt has exceeded `attempt_timeout` ({limit:?})"
            ))
        };
        timeout(limit, Deadline::after(limit).scope(call))
            .await
            .map_err(late)
            .map_err(Setback::Failed)?
    }

    /// Returns what `callback` gets for an encoded result.
    pub(crate) fn limit_result(
        &self,
        callback: &Callback,
        value: Result<Vec<u8>, CodecError>,
    ) -> Result<Bytes, TaskError> {
        let limit = self.max_task_size().saturating_sub(callback.command.len());
        match value {
            Ok(value) if value.len() <= limit => Ok(value.into()),
            Ok(value) => Err(TaskError::ResultLost(format!(
                "it takes {} bytes, but the limit is {limit}; store it elsewhere",
                value.len()
            ))),
            Err(error) => Err(TaskError::ResultLost(shorten(error.to_string()))),
        }
    }

    /// Returns the most bytes of a task's arguments or result, together with its callback. The rest
    /// of a commit has room for the longest keys and errors.
    pub(crate) fn max_task_size(&self) -> usize {
        let size = self.max_commit_size();
        size - (size / 2).min(16 << 10)
    }

    fn after_setback(&self, kind: &TaskKind, task: &StoredTask, setback: Setback) -> Sequel {
        let mut next = task.clone();
        let summary = &mut next.summary;
        let delay = match setback {
            Setback::Interrupted => Duration::ZERO,
            Setback::Undecodable(error) => {
                summary.set_error(&error.to_string());
                self.log_task_error("cannot decode a task; retrying", &error.into());
                UNDECODABLE_DELAY
            }
            Setback::Failed(StepError::Refused(reason)) => {
                return Sequel::End(Err(TaskError::Refused(shorten(reason))));
            }
            Setback::Failed(error) => {
                summary.attempts = summary.attempts.saturating_add(1);
                if kind.max_attempts.is_some_and(|max| summary.attempts >= max) {
                    return Sequel::End(Err(TaskError::Exhausted(shorten(
                        error.text().to_owned(),
                    ))));
                }
                summary.set_error(error.text());
                let random = self.runtime.system().random();
                retry_delay(
                    &kind.backoff,
                    summary.attempts,
                    error.requested_delay(),
                    random,
                )
            }
        };
        // A new position keeps a repeat of this end from taking effect.
        let due = self
            .wall_time()
            .saturating_add(millis(delay))
            .min(MAX_MILLIS);
        summary.position.due = due.max(summary.position.due + 1);
        next.delay = Some(delay);
        Sequel::Retry(Arc::new(next))
    }

    fn task_span(&self, task: &StoredTask) -> Span {
        if !self.tracer().is_enabled() {
            return Span::none();
        }
        let (entity_type, summary) = (&*self.name, &task.summary);
        let span = info_span!(
            parent: None, "task",
            entity_type, key = &*summary.entity, task = summary.name,
            attempt = summary.attempts.saturating_add(1),
            otel.name = format!("{entity_type} {}", summary.kind), otel.status_description = Empty
        );
        self.tracer().set_parent(&span, task.cause);
        span
    }

    fn log_attempt<T>(&self, task: &TaskSummary, result: &Result<T, Setback>, span: Span) {
        let (entity_type, key, handler) = (&*self.name, &*task.entity, &*task.kind);
        let outcome = match result {
            Ok(_) => "succeeds",
            Err(Setback::Failed(StepError::Refused(_))) => "is refused",
            Err(Setback::Failed(_) | Setback::Undecodable(_)) => "fails",
            Err(Setback::Interrupted) => "is interrupted",
        };
        let (kind, attempts) = ("task", task.attempts.saturating_add(1));
        tracing::trace!(
            target: TARGET,
            entity_type, key, kind, handler, attempts, outcome,
            "an attempt of a task has ended"
        );
        if let Err(Setback::Failed(error)) = result {
            let error = error.text();
            span.record("otel.status_description", error);
            if attempts >= QUIET_ATTEMPTS
                && let Some(suppressed) = self.admit_warning("task")
            {
                tracing::warn!(
                    entity_type,
                    key,
                    task = task.name,
                    attempts,
                    error,
                    suppressed,
                    "a task keeps failing"
                );
            }
        }
        drop(span);
    }

    fn log_task_error(&self, what: &'static str, refusal: &Refusal) {
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.admit_warning(what)
        {
            tracing::error!(entity_type = &*self.name, error, suppressed, "{what}");
        }
    }
}
