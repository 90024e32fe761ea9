//! [`Reader`]: does the reads of one type in one partition of the store.
//!
//! # Design
//!
//! The reads that wait share one call to the store. Several calls can run, so that a slow one holds
//! up only its own reads. A call that takes far longer than the recent ones is dropped, which
//! closes its connection, and its reads are repeated. In case the store is just slow, one call at a
//! time then gets twice as long. The others keep their timeout, so they soon find a store that is
//! back.

use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use greenroom_protocols::journal::StorageError;
use greenroom_resilience::logging;
use tokio::time::{Instant, timeout};

use super::store_errors::{first_moved_shard, report_error, report_lost_writes};
use super::waiting::{Woken, next_event};
use crate::effects::Wakeup;
use crate::handle::{MAX_SCANS, SharedEngine};
use crate::shard::table::Read;
use crate::store::{Page, Rejection};
use crate::wire::{Refusal, caller_left};

const MAX_RUNNING_CALLS: usize = 3;

/// How long a call that is not full waits after the start of one that still runs. With a store that
/// answers sooner, more calls would only be smaller and cost more.
const CALL_INTERVAL: Duration = Duration::from_millis(5);

/// The shortest timeout of a call. It leaves a command the time for a second attempt, and a store
/// the time to report why it cannot connect.
const MIN_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The longest that a call is given after others have timed out.
const MAX_LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// How many times as long as the last call the next one may take.
const TIMEOUT_FACTOR: u32 = 4;

pub(crate) struct Reader {
    engine: Arc<SharedEngine>,
    partition: usize,
    timeout: Duration,
    /// The timeout for one call, which exceeds `timeout` after calls have timed out.
    long_timeout: Duration,
    has_long_call: bool,
}

/// The time that a call to the store may take.
#[derive(Clone, Copy)]
enum Limit {
    Usual(Duration),
    Long(Duration),
}

/// A call to the store that has ended.
struct Call {
    limit: Limit,
    reads: Vec<Read>,
    /// `None` if it has timed out.
    pages: Option<Result<Vec<Page>, StorageError>>,
    duration: Duration,
}

impl Reader {
    pub(crate) fn new(engine: &Arc<SharedEngine>, partition: usize) -> Self {
        Self {
            engine: Arc::clone(engine),
            partition,
            timeout: MIN_TIMEOUT,
            long_timeout: Duration::ZERO,
            has_long_call: false,
        }
    }

    pub(crate) async fn run(mut self) -> ! {
        let engine = Arc::clone(&self.engine);
        let mut calls = FuturesUnordered::new();
        let mut next_call_at = Instant::now();

        loop {
            let now = Instant::now();
            let has_room = calls.len() < MAX_RUNNING_CALLS;
            let may_call = has_room && (calls.is_empty() || next_call_at <= now);
            if may_call && let Some(reads) = self.take_reads(now) {
                let is_full = reads.len() == MAX_SCANS;
                next_call_at = if is_full { now } else { now + CALL_INTERVAL };
                calls.push(call_store(&engine, reads, self.next_limit()));
                continue;
            }

            let added = may_call.then(|| engine.woken(Wakeup::Reads(self.partition)));
            let added = async {
                if OptionFuture::from(added).await.is_none() {
                    std::future::pending().await
                }
            };
            let wake_at = (has_room && !may_call).then_some(next_call_at);
            match next_event(&mut calls, added, wake_at).await {
                Woken::Job(call) => self.on_call_ended(call),
                // Lets the entities that are about to run join the call.
                Woken::Signal(()) => tokio::task::yield_now().await,
                Woken::Timeout => {}
            }
        }
    }

    fn next_limit(&mut self) -> Limit {
        if self.has_long_call || self.long_timeout <= self.timeout {
            return Limit::Usual(self.timeout);
        }

        self.has_long_call = true;
        Limit::Long(self.long_timeout)
    }

    /// Returns the reads for the next call, without those that nobody waits for any more.
    fn take_reads(&self, now: Instant) -> Option<Vec<Read>> {
        loop {
            let mut reads = self
                .engine
                .update(|engine| engine.take_reads(self.partition, MAX_SCANS));
            if reads.is_empty() {
                return None;
            }

            let is_late = |read: &mut Read| read.deadline.is_some_and(|deadline| deadline <= now);
            let late: Vec<_> = reads.extract_if(.., is_late).collect();
            self.fail(late, &caller_left());
            if !reads.is_empty() {
                return Some(reads);
            }
        }
    }

    fn on_call_ended(&mut self, call: Call) {
        if let Limit::Long(_) = call.limit {
            self.has_long_call = false;
        }

        match call.pages {
            Some(Ok(pages)) => {
                let needed = call.duration * TIMEOUT_FACTOR;
                self.timeout = needed.max(self.timeout / 2).max(MIN_TIMEOUT);
                self.long_timeout = Duration::ZERO;
                self.on_pages(call.reads, pages);
            }
            Some(Err(error)) => self.on_failed(call.reads, error),
            None => {
                let doubled = MAX_LONG_TIMEOUT.min(2 * call.duration);
                self.long_timeout = self.long_timeout.max(doubled);
                self.on_timed_out(call.reads, call.duration);
            }
        }
    }

    fn on_pages(&self, reads: Vec<Read>, pages: Vec<Page>) {
        let mut answered = 0;
        for (read, page) in reads.into_iter().zip(pages) {
            let lacks_writes = Some(page.sequence) < read.scan.sequence;
            if lacks_writes {
                let gap = Rejection::Gap(page.sequence);
                let text = report_lost_writes(&self.engine, "read", read.scan.shard, gap);
                self.fail(vec![read], &Refusal::Unavailable(text));
            } else if had_no_room(&page) {
                self.engine
                    .update(|engine| engine.repeat_read(self.partition, read));
            } else {
                drop(read.reply.send(Ok(page)));
                answered += 1;
            }
        }

        self.engine
            .update(|engine| engine.on_reads_answered(self.partition, answered));
    }

    fn on_timed_out(&self, reads: Vec<Read>, waited: Duration) {
        if let Some(suppressed) = self.engine.admit_warning("slow read") {
            logging::warn!(
                entity_type = &**self.engine.name(),
                ?waited,
                suppressed,
                "the store has not answered a read; repeating it"
            );
        }

        self.engine.update(|engine| {
            for read in reads {
                engine.repeat_read(self.partition, read);
            }
        });
    }

    fn on_failed(&self, reads: Vec<Read>, error: StorageError) {
        let first_moved = first_moved_shard(&error);
        let refusal = Refusal::Unavailable(report_error(&self.engine, "read", error));

        let failed = self
            .engine
            .update(|engine| engine.on_reads_failed(self.partition, reads, first_moved, &refusal));
        self.fail(failed, &refusal);
    }

    fn fail(&self, reads: Vec<Read>, refusal: &Refusal) {
        if reads.is_empty() {
            return;
        }

        self.engine
            .update(|engine| engine.on_reads_answered(self.partition, reads.len()));
        for read in reads {
            drop(read.reply.send(Err(refusal.clone())));
        }
    }
}

async fn call_store(engine: &SharedEngine, reads: Vec<Read>, limit: Limit) -> Call {
    let split = reads
        .into_iter()
        .map(|read| (read.scan, (read.reply, read.deadline)));
    let (scans, callers): (Vec<_>, Vec<_>) = split.unzip();

    let started_at = Instant::now();
    let pages = engine.node.store.read(engine.name(), &scans);
    let (Limit::Usual(duration) | Limit::Long(duration)) = limit;
    let pages = timeout(duration, pages).await.ok();

    let join = |(scan, (reply, deadline))| Read {
        scan,
        reply,
        deadline,
    };
    Call {
        limit,
        reads: scans.into_iter().zip(callers).map(join).collect(),
        pages,
        duration: started_at.elapsed(),
    }
}

/// Returns whether `page` must be read again, because the earlier ones have filled the response.
pub(super) fn had_no_room(page: &Page) -> bool {
    page.records.is_empty() && page.has_more
}
