//! [`Retention`]: archives an actor's finished sagas, and looks up the IDs that the actor lacks.
//!
//! # Design
//!
//! A saga moves from the actor to the backlog and from there to the [`Archive`], and is in the next
//! place before it leaves one. A lookup searches in the same order, so it cannot miss a saga.
//!
//! One lookup runs at a time, for all requests that arrived during the previous one. The actor
//! starts a saga only as the result of a lookup, and then checks the waiting requests against its
//! own sagas again. An ID therefore cannot start, and finish unseen, while it is being looked up.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::{Actor, ActorResult, Context, Failure};
use greenroom_protocols_core::saga::SagaOutcome;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use super::any_definition::AnyDefinition;
use super::archive::{Archive, BATCH_LEN, FinishedSaga, Retained, Table};
use super::error::SagaError;

/// How long a finished saga waits for others to share a write to the archive. No caller waits for
/// this write.
const ARCHIVE_DELAY: Duration = Duration::from_secs(1);

/// The bytes of input after which a write to the archive takes no more sagas.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The size of the backlog at which lookups wait, so that no saga starts until the archive has
/// caught up. It leaves room for the sagas that finish during a few writes.
const MAX_BACKLOG: usize = 4 * BATCH_LEN;

/// The number of requests for the next lookup at which the actor waits for the current one. Further
/// requests then wait for capacity in its mailbox.
const MAX_QUEUED: usize = 1_024;

/// For each ID of a lookup, the finished sagas with that ID, oldest first.
type Found = Result<Vec<Vec<Retained>>, SagaError>;

/// A request with the ID of its saga and, once that was looked up, the finished sagas with this ID.
pub(super) type Resolved<R> = (String, R, Option<Vec<Retained>>);

/// The finished sagas of one actor, and its requests of type `R` that wait for a lookup.
pub(super) struct Retention<R> {
    /// The archive, until its task starts.
    archive: Option<Archive>,
    shared: Arc<Shared>,
    queued: Vec<(String, R)>,
    /// The requests of the current lookup, if there is one.
    running: Vec<(String, R)>,
    found: Option<oneshot::Receiver<Found>>,
    next_lookup: NextLookup,
}

/// A lookup starts after the messages that are already in the mailbox, so that their requests share
/// it. Their sagas then also share their writes.
enum NextLookup {
    Unscheduled,
    /// The message that starts it is in the mailbox.
    Scheduled,
    Due,
}

struct Shared {
    table: Table,
    backlog: Mutex<Backlog>,
    /// Wakes the task of the archive.
    added: Notify,
    /// Wakes a lookup that waits for the backlog to shrink.
    archived: Notify,
    /// Whether the task of the archive has ended, so that the backlog no longer shrinks.
    has_failed: AtomicBool,
}

/// The finished sagas that are not yet durable in the archive.
#[derive(Default)]
struct Backlog {
    /// The sagas that no write has taken, each with the time at which its write is due.
    queue: VecDeque<(Instant, Arc<FinishedSaga>)>,
    by_id: BTreeMap<(String, u64), Arc<FinishedSaga>>,
}

impl Backlog {
    /// Returns the time until the next batch is due, or `None` if there is none.
    fn idle_time(&self) -> Option<Duration> {
        let (due, _) = self.queue.front()?;
        Some(match self.queue.len() < BATCH_LEN {
            true => due.saturating_duration_since(Instant::now()),
            false => Duration::ZERO,
        })
    }

    fn take_batch(&mut self) -> Vec<Arc<FinishedSaga>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_LEN
            && bytes < MAX_BATCH_BYTES
            && let Some((_, saga)) = self.queue.pop_front()
        {
            bytes += saga.details.input.len();
            batch.push(saga);
        }
        batch
    }

    fn find(&self, id: &str) -> Vec<Retained> {
        let sagas = self.by_id.range((id.to_owned(), 0)..);
        let sagas = sagas.take_while(|((other, _), _)| other == id);
        sagas.map(|(_, saga)| Arc::clone(saga).into()).collect()
    }
}

impl Shared {
    async fn find(&self, ids: &[String]) -> Found {
        let is_full = || self.backlog.lock().by_id.len() >= MAX_BACKLOG;
        while is_full() && !self.has_failed.load(Ordering::Relaxed) {
            self.archived.notified().await;
        }
        let recent: Vec<_> = ids.iter().map(|id| self.backlog.lock().find(id)).collect();
        let mut found = self.table.find(ids).await?;
        for (found, recent) in found.iter_mut().zip(recent) {
            found.extend(recent);
        }
        Ok(found)
    }

    /// Waits until `archive` or the backlog has work that is due, and does one batch of each.
    async fn work(&self, archive: &mut Archive) -> Result<(), SagaError> {
        let next_batch = self.backlog.lock().idle_time();
        let idle_time = next_batch.into_iter().chain(archive.idle_time()).min();
        match idle_time {
            None => self.added.notified().await,
            Some(Duration::ZERO) => {}
            // The next call finds out whether anything is due.
            Some(idle_time) => _ = timeout(idle_time, self.added.notified()).await,
        }
        if next_batch == Some(Duration::ZERO) {
            let batch = self.backlog.lock().take_batch();
            archive.add(&batch).await?;
            for saga in &batch {
                let key = (saga.id.clone(), saga.number);
                self.backlog.lock().by_id.remove(&key);
            }
            self.archived.notify_one();
        }
        archive.maintain().await
    }
}

impl<R> Retention<R> {
    pub(super) fn new(archive: Archive) -> Self {
        let shared = Shared {
            table: archive.table.clone(),
            backlog: Mutex::default(),
            added: Notify::new(),
            archived: Notify::new(),
            has_failed: AtomicBool::new(false),
        };
        Self {
            archive: Some(archive),
            shared: Arc::new(shared),
            queued: Vec::new(),
            running: Vec::new(),
            found: None,
            next_lookup: NextLookup::Unscheduled,
        }
    }

    /// Starts the task that archives and expires sagas. If it fails, the actor gets `on_failure`.
    pub(super) fn start<A: Actor>(
        &mut self,
        ctx: &mut Context<A>,
        on_failure: fn(Failure) -> A::Msg,
    ) -> ActorResult {
        let mut archive = self.archive.take().expect("an actor starts only once");
        let shared = Arc::clone(&self.shared);
        let work = async move {
            loop {
                if let Err(error) = shared.work(&mut archive).await {
                    // A lookup may wait for the backlog, and the actor for that lookup.
                    shared.has_failed.store(true, Ordering::Relaxed);
                    shared.archived.notify_one();
                    return Failure::from(error);
                }
            }
        };
        ctx.pipe_to_self(work, move |(Ok(failure) | Err(failure))| {
            on_failure(failure)
        })?;
        Ok(())
    }

    /// Takes `saga` over from the actor, which must forget it in the same step.
    pub(super) fn retain(&self, saga: FinishedSaga) {
        let (key, saga) = ((saga.id.clone(), saga.number), Arc::new(saga));
        let mut backlog = self.shared.backlog.lock();
        backlog.by_id.insert(key, Arc::clone(&saga));
        let due = Instant::now() + ARCHIVE_DELAY;
        backlog.queue.push_back((due, saga));
        let changes_due_time = matches!(backlog.queue.len(), 1 | BATCH_LEN);
        drop(backlog);
        if changes_due_time {
            self.shared.added.notify_one();
        }
    }

    /// Queues `request` for the next lookup. The actor must not have a saga with `id`.
    pub(super) fn enqueue(&mut self, id: String, request: R) {
        self.queued.push((id, request));
    }

    /// Returns whether the actor must call [`take_resolved`](Self::take_resolved) before it takes
    /// another message.
    pub(super) const fn is_full(&self) -> bool {
        self.queued.len() >= MAX_QUEUED
    }

    /// Returns the requests of the current lookup if it has ended, and then all queued ones. The
    /// actor must handle them in this order. Waits only if the queue [is full](Self::is_full).
    pub(super) async fn take_resolved(&mut self) -> Result<Vec<Resolved<R>>, SagaError> {
        self.next_lookup = NextLookup::Due;
        let is_full = self.is_full();
        let Some(found) = self.found.take_if(|found| is_full || !found.is_empty()) else {
            return Ok(Vec::new());
        };
        let found = found.await.map_err(|_| SagaError::Stopped)??;
        let resolved = mem::take(&mut self.running).into_iter().zip(found);
        let resolved = resolved.map(|((id, request), found)| (id, request, Some(found)));
        let queued = self.queued.drain(..).map(|(id, it)| (id, it, None));
        Ok(resolved.chain(queued).collect())
    }

    /// Works toward a lookup of the queued requests. The actor must call this after each message,
    /// and [`take_resolved`](Self::take_resolved) whenever it gets `on_resolved`.
    pub(super) fn look_up<A: Actor>(
        &mut self,
        ctx: &mut Context<A>,
        on_resolved: fn(Result<(), Failure>) -> A::Msg,
    ) -> ActorResult {
        let next_lookup = mem::replace(&mut self.next_lookup, NextLookup::Unscheduled);
        if self.found.is_some() || self.queued.is_empty() {
            return Ok(());
        }
        let must_wait = match next_lookup {
            // If the mailbox is full, its requests share the lookup after this one.
            NextLookup::Unscheduled => ctx.myself().try_tell(on_resolved(Ok(()))).is_ok(),
            NextLookup::Scheduled => true,
            NextLookup::Due => false,
        };
        if must_wait {
            self.next_lookup = NextLookup::Scheduled;
            return Ok(());
        }
        self.running = mem::take(&mut self.queued);
        let ids: Vec<_> = self.running.iter().map(|(id, _)| id.clone()).collect();
        // The result bypasses the mailbox, which is full while the actor waits for it.
        let ((sender, found), shared) = (oneshot::channel(), Arc::clone(&self.shared));
        self.found = Some(found);
        let lookup = async move { drop(sender.send(shared.find(&ids).await)) };
        ctx.pipe_to_self(lookup, on_resolved)?;
        Ok(())
    }
}

/// Answers a request that repeats the ID of the finished `sagas`, with an input that has `digest`.
pub(super) fn repeat_outcome<A: Actor>(
    sagas: Vec<Retained>,
    id: String,
    digest: u64,
    definition: &Arc<AnyDefinition>,
    ctx: &mut Context<A>,
    reply: impl FnOnce(Result<SagaOutcome, SagaError>) + Send + 'static,
) -> ActorResult {
    if let Some(outcome) = Retained::outcome(&sagas, digest) {
        reply(Ok(outcome));
        return Ok(());
    }
    let definition = Arc::clone(definition);
    ctx.spawn_task(async move {
        reply(Retained::outcome_by_input(sagas, &id, digest, &definition).await);
    })?;
    Ok(())
}
