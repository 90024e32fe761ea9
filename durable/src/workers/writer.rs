//! [`Writer`]: the task that stores the writes of all entity types in one partition of the store.
//!
//! # Design
//!
//! An entity adds its commit to the next write of its shard and continues. The writer stores the
//! next writes of many shards in one call (group commit), and then releases their replies. The
//! types take turns to fill a call. Each shard has its own sequence numbers, so calls for other
//! shards need not wait for it. If the store keeps the order of calls, the next write of the same
//! shard does not wait either. One that overtakes anyway is rejected, and is sent again in its
//! turn.
//!
//! A write whose outcome is unknown is repeated until it is known, which its sequence number makes
//! safe. So the state in memory stays valid until the store names another owner. Repeats get calls
//! of their own, which shrink after each failure. So a write that the store can never take ends up
//! alone, and holds up no other shard.

use std::collections::VecDeque;
use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::StorageError;
use tokio::time::Instant;

use super::store_errors::{report_error, report_lost_writes};
use super::waiting::{RETRY_DELAYS, Woken, next_event};
use crate::engine::LostWrites;
use crate::handle::{NodeContext, SharedEngine, WriterQueue};
use crate::shard::table::StoreCall;
use crate::store::{Rejection, ShardWrite};

/// How long a call that is not full waits after the start of one that still runs. With a store that
/// answers sooner, more calls would only be smaller and cost more.
const CALL_INTERVAL: Duration = Duration::from_millis(1);

/// A call to the store, and where its writes come from.
#[derive(Default)]
struct Group {
    call: StoreCall,
    /// Each engine, with the indexes of its writes.
    sources: Vec<(Arc<SharedEngine>, Range<usize>)>,
    is_repeat: bool,
}

struct FailedWrite {
    engine: Arc<SharedEngine>,
    write: Arc<ShardWrite>,
    size: usize,
}

pub(crate) struct Writer {
    node: Arc<NodeContext>,
    partition: usize,
    /// The number of running calls, without that of the repeats.
    running: usize,
    /// When a further one may start.
    next_call_at: Instant,
    failed: VecDeque<FailedWrite>,
    /// When they may be repeated, or `None` while some of them are.
    repeat_at: Option<Instant>,
    /// The most writes in the next call of repeats.
    repeat_len: usize,
    retry: Retry,
}

impl Writer {
    pub(crate) fn new(node: &Arc<NodeContext>, partition: usize) -> Self {
        Self {
            node: Arc::clone(node),
            partition,
            running: 0,
            next_call_at: Instant::now(),
            failed: VecDeque::new(),
            repeat_at: Some(Instant::now()),
            repeat_len: 1,
            retry: Retry::new(RETRY_DELAYS, &node.system),
        }
    }

    pub(crate) async fn run(mut self) -> ! {
        let node = Arc::clone(&self.node);
        let store = &*node.store;
        let mut calls = FuturesUnordered::new();

        loop {
            while let Some(group) = self.next_repeat().or_else(|| self.next_call()) {
                calls.push(async move { (store.write(&group.call.writes).await, group) });
            }

            let call_at = self.call_at();
            let repeat_at = self.repeat_at.filter(|_| !self.failed.is_empty());
            let wake_at = call_at.into_iter().chain(repeat_at).min();

            let queue = self.queue();
            let added = async {
                match call_at {
                    None => queue.added().await,
                    // What is added meanwhile joins that call.
                    Some(_) => pending().await,
                }
            };
            match next_event(&mut calls, added, wake_at).await {
                Woken::Job((Ok(results), group)) => self.on_answered(&group, &results),
                Woken::Job((Err(error), group)) => self.on_failed(&group, &error),
                // Lets the entities that are about to run join the call.
                Woken::Signal(()) => tokio::task::yield_now().await,
                Woken::Timeout => {}
            }
        }
    }

    fn queue(&self) -> &WriterQueue {
        &self.node.writer_queues[self.partition]
    }

    /// Returns when the next call can start, unless it must wait for a commit or for another call.
    fn call_at(&self) -> Option<Instant> {
        let has_room = self.running < self.node.store.max_concurrent_writes().max(1);
        (has_room && !self.queue().is_empty()).then_some(self.next_call_at)
    }

    fn next_call(&mut self) -> Option<Group> {
        let now = Instant::now();
        if self.call_at()? > now {
            return None;
        }

        let mut group = Group::default();
        let mut is_full = false;
        while !is_full && let Some(engine) = self.queue().pop() {
            let first = group.call.writes.len();
            is_full = engine.update(|engine| engine.seal_writes(self.partition, &mut group.call));
            let added = first..group.call.writes.len();

            if is_full && added.is_empty() {
                // It keeps its turn, or a large write might never fit.
                self.queue().push_front(Arc::downgrade(&engine));
            } else if is_full {
                self.queue().push_back(Arc::downgrade(&engine));
            }
            if !added.is_empty() {
                group.sources.push((engine, added));
            }
        }
        if group.sources.is_empty() {
            return None;
        }

        self.running += 1;
        self.next_call_at = if is_full { now } else { now + CALL_INTERVAL };
        Some(group)
    }

    fn next_repeat(&mut self) -> Option<Group> {
        if self.failed.is_empty() || self.repeat_at? > Instant::now() {
            return None;
        }

        let max_size = self.node.store.max_write_size();
        let mut call = StoreCall::default();
        let mut sources = Vec::new();
        while call.writes.len() < self.repeat_len
            && let Some(failed) = self
                .failed
                .pop_front_if(|failed| call.has_room(failed.size, max_size))
        {
            if failed
                .engine
                .read(|engine| engine.must_repeat(&failed.write))
            {
                let index = call.writes.len();
                call.push(failed.write, failed.size);
                sources.push((failed.engine, index..index + 1));
            }
        }
        if sources.is_empty() {
            return None;
        }

        self.repeat_at = None;
        Some(Group {
            call,
            sources,
            is_repeat: true,
        })
    }

    fn on_answered(&mut self, group: &Group, results: &[Result<(), Rejection>]) {
        self.end_call(group);
        if group.is_repeat {
            self.retry.reset();
            self.repeat_at = Some(Instant::now());
            self.repeat_len = 4 * group.call.writes.len();
        }

        for (engine, indexes) in &group.sources {
            let writes = &group.call.writes[indexes.clone()];
            let results = &results[indexes.clone()];

            let now = engine.now();
            let lost =
                engine.update(|engine| engine.on_written(now, self.partition, writes, results));
            if let Some(LostWrites { shard, gap }) = lost {
                report_lost_writes(engine, "write", shard, gap);
            }
        }
    }

    fn on_failed(&mut self, group: &Group, error: &StorageError) {
        self.end_call(group);

        let len = group.call.writes.len();
        let is_first_failure = self.failed.is_empty() && self.repeat_at.is_some();
        if group.is_repeat {
            self.back_off(len.div_ceil(2));
        } else if is_first_failure {
            self.back_off(len);
        }

        // After a repeat, all failed shards answer the callers that have come since.
        let answered = if group.is_repeat {
            0
        } else {
            self.failed.len()
        };

        for (engine, indexes) in &group.sources {
            for index in indexes.clone() {
                let write = &group.call.writes[index];
                if !engine.update(|engine| engine.defer_write(write)) {
                    self.failed.push_back(FailedWrite {
                        engine: Arc::clone(engine),
                        write: Arc::clone(write),
                        size: group.call.sizes[index],
                    });
                }
            }
        }

        for FailedWrite { engine, write, .. } in self.failed.range(answered..) {
            let text = report_error(engine, "write", error.clone());
            engine.update(|engine| engine.on_write_failed(self.partition, write, text));
        }
    }

    fn end_call(&mut self, group: &Group) {
        if !group.is_repeat {
            self.running -= 1;
        }
        if self.running == 0 {
            self.next_call_at = Instant::now();
        }
    }

    fn back_off(&mut self, repeat_len: usize) {
        self.repeat_at = Some(Instant::now() + self.retry.next_delay());
        self.repeat_len = repeat_len;
    }
}
