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
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::table::StoreCall;
use super::writes::RETRY_DELAYS;
use crate::durable::runtime::EntityRuntime;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::store::{Rejection, ShardWrite};
use crate::host::Retry;
use crate::journal::StorageError;

/// How long a call that is not full waits after the start of one that still runs. With a store that
/// answers sooner, more calls would only be smaller and cost more.
const CALL_INTERVAL: Duration = Duration::from_millis(1);

/// The entity types that have writes for one partition, in the order in which they are served.
#[derive(Default)]
pub(crate) struct WriterQueue {
    types: Mutex<VecDeque<Weak<HostedType>>>,
    added: Notify,
}

impl WriterQueue {
    pub(super) fn push(&self, host: Weak<HostedType>) {
        self.types.lock().push_back(host);
        self.added.notify_one();
    }

    fn pop(&self) -> Option<Arc<HostedType>> {
        let mut types = self.types.lock();
        std::iter::from_fn(|| types.pop_front()).find_map(|host| host.upgrade())
    }
}

/// A call to the store, and where its writes come from.
#[derive(Default)]
struct Group {
    call: StoreCall,
    /// Each type, with the index after its last write.
    hosts: Vec<(Arc<HostedType>, usize)>,
    is_repeat: bool,
}

struct FailedWrite {
    host: Arc<HostedType>,
    write: Arc<ShardWrite>,
    size: usize,
}

pub(crate) struct Writer {
    runtime: EntityRuntime,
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
    pub(crate) async fn run(runtime: EntityRuntime, partition: usize) -> Infallible {
        let mut writer = Self {
            runtime: runtime.clone(),
            partition,
            running: 0,
            next_call_at: Instant::now(),
            failed: VecDeque::new(),
            repeat_at: Some(Instant::now()),
            repeat_len: 1,
            retry: Retry::new(RETRY_DELAYS, runtime.system()),
        };
        let (store, mut calls) = (runtime.store(), FuturesUnordered::new());
        loop {
            while let Some(group) = writer.next_repeat().or_else(|| writer.next_call()) {
                calls.push(async move { (store.write(&group.call.writes).await, group) });
            }
            let call_at = writer.call_at();
            let repeat_at = writer.repeat_at.filter(|_| !writer.failed.is_empty());
            let wake_at = call_at.into_iter().chain(repeat_at).min();
            tokio::select! {
                biased;
                Some((results, group)) = calls.next() => writer.finish(&group, results),
                // Lets the entities that are about to run join the call.
                () = writer.queue().added.notified(), if call_at.is_none() => {
                    tokio::task::yield_now().await;
                }
                Some(()) = OptionFuture::from(wake_at.map(sleep_until)) => {}
            }
        }
    }

    fn queue(&self) -> &WriterQueue {
        &self.runtime.shared.writers[self.partition]
    }

    /// Returns when the next call can start, unless it must wait for a commit or for another call.
    fn call_at(&self) -> Option<Instant> {
        let has_room = self.running < self.runtime.store().max_concurrent_writes().max(1);
        (has_room && !self.queue().types.lock().is_empty()).then_some(self.next_call_at)
    }

    fn next_call(&mut self) -> Option<Group> {
        let now = Instant::now();
        self.call_at().filter(|at| *at <= now)?;
        let (mut group, mut is_full) = (Group::default(), false);
        let max_size = self.runtime.store().max_write_size();
        while !is_full && let Some(host) = self.queue().pop() {
            let (call, mut state) = (&mut group.call, host.state.lock());
            let before = call.writes.len();
            is_full = state.shards.seal_writes(self.partition, call, max_size);
            drop(state);
            match (is_full, call.writes.len() > before) {
                (true, true) => self.queue().push(Arc::downgrade(&host)),
                // It keeps its turn, or a large write might never fit.
                (true, false) => self.queue().types.lock().push_front(Arc::downgrade(&host)),
                (false, _) => {}
            }
            if call.writes.len() > before {
                group.hosts.push((host, call.writes.len()));
            }
        }
        if group.hosts.is_empty() {
            return None;
        }
        self.running += 1;
        self.next_call_at = if is_full { now } else { now + CALL_INTERVAL };
        Some(group)
    }

    fn next_repeat(&mut self) -> Option<Group> {
        self.repeat_at
            .filter(|at| !self.failed.is_empty() && *at <= Instant::now())?;
        let mut group = Group {
            is_repeat: true,
            ..Group::default()
        };
        let (call, max_size) = (&mut group.call, self.runtime.store().max_write_size());
        while call.writes.len() < self.repeat_len
            && let Some(failed) = self
                .failed
                .pop_front_if(|it| call.has_room(it.size, max_size))
        {
            if failed
                .host
                .state
                .lock()
                .shards
                .shard_of(&failed.write)
                .is_some()
            {
                call.push(failed.write, failed.size);
                group.hosts.push((failed.host, call.writes.len()));
            }
        }
        if group.hosts.is_empty() {
            return None;
        }
        self.repeat_at = None;
        Some(group)
    }

    fn finish(&mut self, group: &Group, results: Result<Vec<Result<(), Rejection>>, StorageError>) {
        let (now, len) = (Instant::now(), group.call.writes.len());
        self.running -= usize::from(!group.is_repeat);
        if self.running == 0 {
            self.next_call_at = now;
        }
        let is_first_failure = self.failed.is_empty() && self.repeat_at.is_some();
        match (&results, group.is_repeat) {
            (Ok(_), true) => {
                self.retry.reset();
                (self.repeat_at, self.repeat_len) = (Some(now), 4 * len);
            }
            (Err(_), true) => self.back_off(len.div_ceil(2)),
            (Err(_), false) if is_first_failure => self.back_off(len),
            (_, false) => {}
        }
        // After a repeat, all failed shards answer the callers that have come since.
        let answered = if group.is_repeat {
            0
        } else {
            self.failed.len()
        };
        let mut start = 0;
        for (host, end) in &group.hosts {
            let range = std::mem::replace(&mut start, *end)..*end;
            let writes = &group.call.writes[range.clone()];
            if let Ok(results) = &results {
                host.on_written(self.partition, writes, &results[range]);
                continue;
            }
            for (write, &size) in writes.iter().cloned().zip(&group.call.sizes[range]) {
                if !host.defer(self.partition, &write) {
                    let host = Arc::clone(host);
                    self.failed.push_back(FailedWrite { host, write, size });
                }
            }
        }
        if let Err(error) = results {
            for FailedWrite { host, write, .. } in self.failed.range(answered..) {
                host.on_write_failed(self.partition, write, error.clone());
            }
        }
    }

    fn back_off(&mut self, repeat_len: usize) {
        self.repeat_at = Some(Instant::now() + self.retry.next_delay());
        self.repeat_len = repeat_len;
    }
}
