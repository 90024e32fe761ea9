//! [`TaskRunner`]: reads the stored tasks of one type, and attempts them.
//!
//! # Design
//!
//! An attempt is polled only under the lease of its shard. When that lapses, the attempt is
//! *suspended*, because the next renewal may show that the shard has kept its epoch, and so has had
//! no other owner. The attempt is dropped if the epoch has changed, or if no renewal arrives within
//! one more lease duration. That time begins when the node notices the lapse, so a pause of any
//! length does not use it up.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortRegistration, Abortable, OptionFuture};
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_protocols::host::Retry;
use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::logging;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::Span;
use tracing::field::Empty;

use super::waiting::{RETRY_DELAYS, delay_until};
use crate::attempt::{AttemptFuture, StepError, Task, TaskKind, TaskState};
use crate::effects::Wakeup;
use crate::engine::{AttemptResult, Beginning, Engine, Jobs, Lease};
use crate::handle::{OwnedShard, SharedEngine};
use crate::losses::Losses;
use crate::router::Router;
use crate::shard::commit::Progress;
use crate::shard::state::AwaitedWrite;
use crate::store::Page;
use crate::store::records::{Position, decode, successor};
use crate::store::task_records::{StoredTask, TaskKey, TaskSummary};
use crate::task::retries::Setback;
use crate::task::table::{AttemptJob, Job, LaneRead};
use crate::wall_time::Now;
use crate::wire::{AttemptEnd, DEFAULT_TIMEOUT, Refusal, Request, Sequel, TARGET};

/// The fewest records in a page while the lanes of a shard are sought.
const MIN_PAGE_LEN: usize = 2;

/// The most records in such a page.
const MAX_PAGE_LEN: usize = 256;

/// How long a suspect waits for its turn. It holds a slot meanwhile, which other tasks may need.
const TURN_WAIT: Duration = Duration::from_secs(1);

/// The number of failed attempts from which a task is logged.
const QUIET_ATTEMPTS: u32 = 5;

/// Decodes the arguments of a task, and returns an attempt of it. It runs user code.
pub(crate) type StartAttempt =
    dyn Fn(&StoredTask, Task) -> Result<AttemptFuture, CodecError> + Send + Sync;

/// The result of an attempt that has succeeded, unless that cannot be encoded.
type EncodedResult = Result<Vec<u8>, CodecError>;

pub(crate) struct TaskRunner {
    engine: Arc<SharedEngine>,
    router: Arc<Router>,
    kinds: Vec<TaskKind>,
    start_attempt: Box<StartAttempt>,
}

/// An attempt that this node makes.
struct Attempt<'a> {
    shard: &'a OwnedShard,
    kind: &'a TaskKind,
    task: &'a StoredTask,
    /// That of the earlier attempts.
    progress: Progress,
    span: &'a Span,
    /// Whether any code of the task's method has run.
    has_started: AtomicBool,
}

impl Attempt<'_> {
    fn interruption(&self) -> Setback {
        if self.has_started.load(Ordering::Relaxed) {
            Setback::Interrupted
        } else {
            Setback::NotStarted
        }
    }

    /// Polls `call`, except while the lease is lapsed.
    async fn run_under_lease(&self, mut call: AttemptFuture) -> Result<EncodedResult, Setback> {
        loop {
            let until_lapse = poll_fn(|cx| {
                // Checked each time, because a paused process can get here before anything else.
                if self.shard.check_lease().is_err() {
                    return Poll::Ready(None);
                }

                self.has_started.store(true, Ordering::Relaxed);
                self.span.in_scope(|| call.as_mut().poll(cx)).map(Some)
            });
            if let Some(result) = until_lapse.await {
                return result.map_err(Setback::Failed);
            }

            // It has nothing to lose, and would count as an attempt if it timed out in the wait.
            if !self.has_started.load(Ordering::Relaxed) {
                return Err(Setback::NotStarted);
            }
            self.shard.leased().await;
        }
    }
}

/// A lease that has expired, and whose attempts are suspended.
#[derive(Clone, Copy)]
struct Lapse {
    expiry: Instant,
    /// When the attempts are dropped.
    deadline: Instant,
}

/// Ends the jobs together with the entity type.
struct CloseOnDrop<'a>(&'a SharedEngine);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.update(Engine::close_tasks);
    }
}

impl TaskRunner {
    pub(crate) fn new(
        engine: &Arc<SharedEngine>,
        router: &Arc<Router>,
        kinds: Vec<TaskKind>,
        start_attempt: Box<StartAttempt>,
    ) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            router: Arc::clone(router),
            kinds,
            start_attempt,
        })
    }

    pub(crate) async fn run(self: Arc<Self>) -> ! {
        let _guard = CloseOnDrop(&self.engine);
        let sharding = &self.engine.node.sharding;
        let mut lapse = None;

        loop {
            let mut moved = pin!(sharding.routes_changed());
            let expiry = sharding.lease_expiry();
            let epochs = sharding.owned_epochs(self.engine.name());

            // Read last, so that a lapse which has emptied `epochs` is not taken for a move.
            let now = Instant::now();
            lapse = (now >= expiry).then(|| {
                let known = lapse.filter(|lapse: &Lapse| lapse.expiry == expiry);
                let deadline = now + sharding.lease_duration();
                known.unwrap_or(Lapse { expiry, deadline })
            });

            let suspension = lapse.filter(|lapse| now < lapse.deadline);
            if suspension.is_none() {
                self.engine.update(|engine| engine.on_leases(&epochs));
            }

            let lease = if epochs.iter().any(Option::is_some) {
                Lease::Held
            } else {
                Lease::Lapsed
            };

            let next_check = match lease {
                Lease::Held => Some(expiry),
                Lease::Lapsed => suspension.map(|lapse| lapse.deadline),
            };
            let mut check = pin!(OptionFuture::from(next_check.map(sleep_until)));

            // Until the leases may have changed.
            loop {
                let delay = self.spawn_jobs(lease);
                tokio::select! {
                    biased;
                    () = &mut moved => break,
                    Some(()) = &mut check => break,
                    () = self.engine.woken(Wakeup::TaskRunner) => {}
                    Some(()) = OptionFuture::from(delay.map(sleep)) => {}
                }
            }
        }
    }

    /// Returns the time until more may be due.
    fn spawn_jobs(self: &Arc<Self>, lease: Lease) -> Option<Duration> {
        let now = self.engine.wall_time();
        let Jobs { jobs, wake_at } = self.engine.update(|engine| engine.poll_jobs(now, lease));

        let system = &self.engine.node.system;
        let shard = |ownership| OwnedShard::new(&self.engine, ownership);
        for job in jobs {
            let runner = Arc::clone(self);
            match job {
                Job::Recover(ownership) => system.spawn_task(runner.recover(shard(ownership))),
                Job::Discover(ownership) => system.spawn_task(runner.discover(shard(ownership))),
                Job::Read(read) => system.spawn_task(runner.read_lane(shard(read.ownership), read)),
                Job::Attempt(job) => system.spawn_task(runner.attempt(shard(job.ownership), job)),
            };
        }

        wake_at.map(|due| delay_until(due, now))
    }

    fn kind(&self, name: &str) -> Option<&TaskKind> {
        self.kinds.iter().find(|kind| kind.name == name)
    }

    /// Returns whether the jobs in `shard` should continue.
    fn runs_tasks(&self, shard: &OwnedShard) -> bool {
        self.engine
            .read(|engine| engine.runs_tasks(shard.ownership))
    }

    fn log_error(&self, what: &'static str, refusal: &Refusal) {
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.engine.admit_warning(what)
        {
            let entity_type = &**self.engine.name();
            logging::error!(entity_type, error, suppressed, "{what}");
        }
    }
}

// Reads.
impl TaskRunner {
    /// Finds the attempts that the earlier owners of `shard` have begun and not ended.
    async fn recover(self: Arc<Self>, shard: OwnedShard) {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        let mut keys = TaskKey::attempts();
        let mut begun = BTreeSet::new();

        while self.runs_tasks(&shard) {
            let page = match shard.scan(keys.clone(), MAX_PAGE_LEN).await {
                Ok(page) => page,
                Err(refusal) => {
                    self.log_error("cannot read tasks; retrying", &refusal);
                    retry.wait().await;
                    continue;
                }
            };

            for (key, _) in &page.records {
                begun.extend(Position::split_off(key).map(|(_, position)| position));
                keys.start = successor(key);
            }
            if !page.has_more {
                self.engine
                    .update(|engine| engine.on_attempts_recovered(shard.ownership, begun));
                return;
            }
        }
    }

    /// Finds the first task of each lane. It jumps over the rest, so a long lane delays no other.
    async fn discover(self: Arc<Self>, shard: OwnedShard) {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        let mut keys = TaskKey::all();
        let mut page_len = MIN_PAGE_LEN;

        while self.runs_tasks(&shard) {
            let page = shard.scan(keys.clone(), page_len).await;
            let has_more = page.and_then(|page| {
                let lanes = self.add_lanes(&shard, &page, &mut keys.start)?;
                page_len = (4 * lanes).clamp(MIN_PAGE_LEN, MAX_PAGE_LEN);
                Ok(page.has_more)
            });

            match has_more {
                Ok(true) => retry.reset(),
                Ok(false) => {
                    let ownership = shard.ownership;
                    return self
                        .engine
                        .update(|engine| engine.on_tasks_discovered(ownership));
                }
                Err(refusal) => {
                    self.log_error("cannot read tasks; retrying", &refusal);
                    retry.wait().await;
                }
            }
        }
    }

    /// Passes the tasks of `page` to the engine, and moves `next_key` past their lanes. Returns the
    /// number of those.
    fn add_lanes(
        &self,
        shard: &OwnedShard,
        page: &Page,
        next_key: &mut Vec<u8>,
    ) -> Result<usize, Refusal> {
        let now = self.engine.wall_time();
        let mut lanes = 0;
        for (key, _) in &page.records {
            let task = TaskKey::decode(key)?;
            if *key >= *next_key {
                lanes += 1;
            }
            *next_key = task.and_later().end;

            self.engine
                .update(|engine| engine.on_task_found(now, shard.ownership, task));
            if self.kind(task.kind).is_none() {
                let error = Refusal::Failed(format!("this release has no task `{}`", task.kind));
                self.log_error("stored tasks wait for another release", &error);
            }
        }

        Ok(lanes)
    }

    async fn read_lane(self: Arc<Self>, shard: OwnedShard, read: LaneRead) {
        let Err(refusal) = self.try_read_lane(&shard, &read).await else {
            return;
        };
        self.log_error("cannot read tasks; retrying", &refusal);

        let now = self.engine.wall_time();
        self.engine
            .update(|engine| engine.on_lane_failed(now, &read));
        sleep(*RETRY_DELAYS.end()).await;

        let now = self.engine.wall_time();
        self.engine
            .update(|engine| engine.on_task_found(now, read.ownership, read.first()));
    }

    async fn try_read_lane(&self, shard: &OwnedShard, read: &LaneRead) -> Result<(), Refusal> {
        let page = shard.scan(read.first().and_later(), 2 * read.slots).await?;
        let tasks = page.records.iter().map(|(_, value)| decode(value));
        let tasks: VecDeque<StoredTask> = tasks.collect::<Result<_, _>>()?;

        let last = tasks.back().filter(|_| page.has_more);
        let rest = last.map(|task| task.summary.position.successor());

        let now = self.engine.wall_time();
        self.engine
            .update(|engine| engine.on_lane_read(now, read, tasks, rest));
        Ok(())
    }
}

// Attempts.
impl TaskRunner {
    /// Makes one attempt of the task of `job`, and has its entity store the end.
    async fn attempt(self: Arc<Self>, shard: OwnedShard, job: AttemptJob) {
        let task = job.task;
        let summary = &task.summary;
        let kind = self.kind(&summary.kind);
        let kind = kind.expect("only known kinds get a slot");

        // If only one suspect runs at a time, the next crash shows which of them is the cause.
        let turn = || timeout(TURN_WAIT, self.engine.node.suspect_turn.lock());
        let turn = OptionFuture::from(task.is_suspect().then(turn)).await;

        let now = self.engine.now();
        let ownership = shard.ownership;
        let beginning = job.begun_in.map(Beginning::AfterWrite).or_else(|| {
            self.engine.update(|engine| match turn {
                None | Some(Ok(_)) => engine.begin_attempt(now, ownership, &task),
                Some(Err(_)) => engine.postpone_attempt(ownership, &task),
            })
        });

        let progress = self.engine.earlier_progress(summary);
        let (result, span) = match beginning {
            None => return,
            Some(Beginning::Inherited) => (Err(Setback::Crashed), Span::none()),
            Some(Beginning::Postponed) => (Err(Setback::Postponed), Span::none()),
            Some(Beginning::AfterWrite(sequence)) => {
                let span = self.span(&task);
                let attempt = Attempt {
                    shard: &shard,
                    kind,
                    task: &task,
                    progress,
                    span: &span,
                    has_started: AtomicBool::new(false),
                };
                let result = self.call_until_stopped(&attempt, sequence, job.stop).await;
                (result, span)
            }
        };
        self.log_attempt(summary, &result, span);

        let counted = match result {
            Ok(_) => AttemptResult::Succeeded,
            Err(Setback::Interrupted | Setback::NotStarted | Setback::Postponed) => {
                AttemptResult::Interrupted
            }
            Err(_) => AttemptResult::Failed,
        };
        self.engine
            .update(|engine| engine.on_attempt_ended(summary, counted));

        let end = AttemptEnd {
            owner: ownership.owner,
            task: match result {
                Ok(_) => self.with_duration(&task, now),
                Err(_) => Arc::clone(&task),
            },
            sequel: self.sequel(kind, &task, progress, result),
        };
        if beginning == Some(Beginning::Inherited) {
            self.log_suspicion(&end.sequel);
        }
        self.store_end(&shard, Arc::new(end)).await;
        self.engine
            .update(|engine| engine.on_attempt_stored(ownership, &task));
    }

    /// Returns `task`, of which an attempt has succeeded that began at `start`. A cluster that was
    /// lost in a restore has needed that time too, before it could handle the outcome.
    fn with_duration(&self, task: &Arc<StoredTask>, start: Now) -> Arc<StoredTask> {
        let mut task = Arc::clone(task);
        let sharding = &self.engine.node.sharding;
        if Losses::of(sharding).may_include(task.summary.seed.earliest)
            && let Some(callback) = &mut Arc::make_mut(&mut task).callback
        {
            let duration = self.engine.now().uptime.saturating_sub(start.uptime);
            callback.seed.earliest += duration;
        }
        task
    }

    /// Calls the method of the task once the write `sequence` has stored that the attempt begins.
    async fn call_until_stopped(
        &self,
        attempt: &Attempt<'_>,
        sequence: u64,
        stop: AbortRegistration,
    ) -> Result<EncodedResult, Setback> {
        let call = async {
            // A write that has failed is repeated until the shard is lost, which stops this.
            let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
            let begun = AwaitedWrite::Sequence(sequence);
            while attempt.shard.flush(begun).await.is_err() {
                retry.wait().await;
            }
            self.call(attempt).await
        };

        let mut call = Box::pin(Abortable::new(call, stop));
        // User code can also panic when it is dropped, at its timeout or after an interruption.
        let result = poll_fn(|cx| match catch_panic(|| call.as_mut().poll(cx)) {
            Ok(poll) => poll.map(|result| result.unwrap_or_else(|_| Err(attempt.interruption()))),
            Err(panic) => Poll::Ready(Err(Setback::Failed(panic.into()))),
        });
        let result = result.await;

        drop(catch_panic(move || drop(call)));
        result
    }

    async fn call(&self, attempt: &Attempt<'_>) -> Result<EncodedResult, Setback> {
        let argument = Task {
            may_be_repeat: attempt.progress == Progress::MayHaveRun,
            ..attempt.task.summary.next_attempt()
        };
        if argument.may_be_repeat && attempt.kind.max_attempts == Some(1) {
            let error = "its only attempt may have been made before a restore";
            return Err(Setback::Failed(StepError::unknown(error)));
        }

        let call = (self.start_attempt)(attempt.task, argument);
        let call = call.map_err(Setback::Undecodable)?;
        let call = attempt.run_under_lease(call);

        let limit = attempt.kind.attempt_timeout;
        match timeout(limit, Deadline::after(limit).scope(call)).await {
            Ok(result) => result,
            Err(_) => Err(Setback::Failed(StepError::Unknown(format!(
                "the attempt has exceeded `attempt_timeout` ({limit:?})"
            )))),
        }
    }

    fn sequel(
        &self,
        kind: &TaskKind,
        task: &StoredTask,
        progress: Progress,
        result: Result<EncodedResult, Setback>,
    ) -> Sequel {
        match (result, &task.callback) {
            (Ok(value), Some(callback)) => {
                Sequel::End(self.engine.settings.limit_result(callback, value))
            }
            (Ok(_), None) => Sequel::End(Ok(Bytes::new())),
            (Err(setback), _) => {
                if let Setback::Undecodable(error) = &setback {
                    self.log_error("cannot decode a task; retrying", &error.clone().into());
                }

                let random = self.engine.node.system.random();
                setback.sequel(kind, task, progress, self.engine.wall_time(), random)
            }
        }
    }

    /// Sends `end` to the entity of its task, until that has stored it or the shard is lost.
    async fn store_end(&self, shard: &OwnedShard, end: Arc<AttemptEnd>) {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        let entity = &end.task.summary.entity;
        // The entity may run the handler of the outcome before it answers.
        let patience = self.engine.config().attempt_timeout;
        let patience = patience.saturating_add(DEFAULT_TIMEOUT);

        while self.runs_tasks(shard) {
            let request = |reply| Request::EndAttempt(Arc::clone(&end), reply);
            let stored = self
                .router
                .ask(self.engine.name(), entity, patience, request);
            let Err(unanswered) = stored.await else {
                return;
            };

            let what = "cannot store the end of an attempt; retrying";
            self.log_error(what, &unanswered.refusal);
            retry.wait().await;
        }
    }

    fn span(&self, task: &StoredTask) -> Span {
        let tracer = self.engine.node.system.tracer();
        if !tracer.is_enabled() {
            return Span::none();
        }

        let entity_type = &**self.engine.name();
        let summary = &task.summary;
        let span = logging::info_span!(
            parent: None, "task",
            entity_type, key = &*summary.entity, task = summary.name,
            attempt = summary.attempts.saturating_add(1),
            otel.name = format!("{entity_type} {}", summary.kind), otel.status_description = Empty
        );
        tracer.set_parent(&span, task.cause);
        span
    }

    /// Names a task that was running in repeated crashes. Each is logged, because any of them can
    /// be the cause.
    fn log_suspicion(&self, sequel: &Sequel) {
        let Sequel::Retry(next) = sequel else {
            return;
        };

        let entity_type = &**self.engine.name();
        let key = &*next.summary.entity;
        let task = &*next.summary.name;
        let kind = &*next.summary.kind;
        let crashes = next.crashes;
        if next.summary.state == TaskState::Parked {
            logging::error!(
                entity_type,
                key,
                task,
                kind,
                crashes,
                "parked a task that seems to end its process; see `greenroom tasks list`"
            );
        } else if next.is_suspect() {
            logging::warn!(
                entity_type,
                key,
                task,
                kind,
                crashes,
                "a task was running in repeated crashes; such tasks are retried one at a time"
            );
        }
    }

    /// Logs the end of an attempt, and ends its `span`.
    fn log_attempt(&self, task: &TaskSummary, result: &Result<EncodedResult, Setback>, span: Span) {
        let entity_type = &**self.engine.name();
        let key = &*task.entity;
        let attempts = task.attempts.saturating_add(1);

        let outcome = match result {
            Ok(_) => "succeeds",
            Err(Setback::Failed(error)) if error.is_refusal() => "is refused",
            Err(Setback::Failed(_) | Setback::Undecodable(_)) => "fails",
            Err(Setback::Interrupted | Setback::Crashed | Setback::NotStarted) => "is interrupted",
            Err(Setback::Postponed) => "waits for its turn",
        };
        logging::trace!(
            target: TARGET,
            entity_type, key, kind = "task", handler = &*task.kind, attempts, outcome,
            "an attempt of a task has ended"
        );

        if let Err(Setback::Failed(error)) = result {
            let error = error.text();
            span.record("otel.status_description", error);

            if attempts >= QUIET_ATTEMPTS
                && let Some(suppressed) = self.engine.admit_warning("task")
            {
                logging::warn!(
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
}
