//! The task of a [`HostedType`] that runs one projection for its shards in one partition of the
//! store.
//!
//! # Design
//!
//! A *round* handles the next items of one shard, or in exactly-once mode those of several shards,
//! because a transaction for each would cost more than their few items. A shard is in one round at
//! a time. After a failure it has rounds of its own, which start with one item. So it gets exactly
//! as far as the item that fails, and holds up no other shard.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::{pending, poll_fn};
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use greenroom::panic::catch_panic;
use greenroom::{ActorResult, Failure};
use tokio::time::{sleep, timeout};

use super::cursor::{Cursor, store};
use super::definition::{Definition, Handler, Mode};
use super::table::ProjectionTable;
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::shard::feed::{Content, Feed, Item, MAX_PAGE_SIZE};
use crate::durable::shard::state::{AwaitedWrite, Ownership, Shard};
use crate::durable::store::provenance::ImportedCursor;
use crate::durable::wire::Refusal;
use crate::host::retry_delay;

/// The most shards in one transaction.
#[cfg(feature = "postgres")]
const SHARDS_PER_TRANSACTION: usize = 64;

/// How long the progress of an at-least-once projection stays unsaved, unless it fills a batch.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The work of one round in one shard.
pub(super) struct Part {
    pub(super) ownership: Ownership,
    pub(super) generation: u64,
    pub(super) imported: Option<Arc<ImportedCursor>>,
    #[cfg(feature = "postgres")]
    pub(super) layout: u32,
    /// The offset of the first of `items`.
    pub(super) offset: u64,
    /// The offsets of the durable items.
    pub(super) feed: Range<u64>,
    pub(super) is_verified: bool,
    limit: usize,
    pub(super) items: Vec<Item>,
    /// The number of `items` that have taken effect.
    pub(super) handled: usize,
    pub(super) error: Option<Refusal>,
}

impl Part {
    /// Creates a part for up to `limit` items at the offset of `cursor`.
    fn new(ownership: Ownership, cursor: &Cursor, feed: &Feed, limit: usize) -> Self {
        Self {
            ownership,
            generation: cursor.stored.generation,
            imported: cursor.stored.imported.clone(),
            #[cfg(feature = "postgres")]
            layout: feed.layout,
            offset: cursor.stored.offset,
            feed: feed.start..feed.durable,
            is_verified: cursor.is_verified,
            limit,
            items: Vec::new(),
            handled: 0,
            error: None,
        }
    }
}

impl Mode {
    const fn shards_per_round(&self) -> usize {
        match self {
            Self::AtLeastOnce(_) | Self::ToEntities(_) => 1,
            #[cfg(feature = "postgres")]
            Self::ExactlyOnce(_) => SHARDS_PER_TRANSACTION,
        }
    }
}

impl HostedType {
    pub(super) async fn run_projection(
        self: Arc<Self>,
        definition: Arc<Definition>,
        partition: usize,
    ) -> Infallible {
        let wake = &self.wake.partitions[partition].projections;
        let mut running = FuturesUnordered::new();
        let mut last_shard = 0;
        let mut save_at = None;
        loop {
            let changed = wake.notified();
            let now = self.uptime();
            let room = definition.concurrency - running.len();
            if save_at.take_if(|at| *at <= now).is_some() {
                self.save_cursors(&definition.name, partition);
            }
            let (rounds, retry_at) = {
                let state = &mut *self.state.lock();
                let table = &mut state.projections;
                let active = table.active_shards(&definition.name).into_iter();
                let shards = active.filter_map(|shard| state.shards.get(shard));
                let shards: Vec<_> = shards.filter(|it| it.partition() == partition).collect();
                for shard in &shards {
                    table.update_delivery(shard, &definition.name, &state.dispatcher);
                }
                table.plan(&definition, shards, room, &mut last_shard, now)
            };
            running.extend(rounds.into_iter().map(|it| self.run_round(&definition, it)));
            let wake_at = retry_at.into_iter().chain(save_at).min();
            let delay = async {
                match wake_at {
                    Some(wake_at) => sleep(wake_at.saturating_sub(now)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(()) = running.next() => {
                    // One plan serves all the rounds that end without waiting.
                    while running.next().now_or_never().flatten().is_some() {}
                    save_at.get_or_insert_with(|| self.uptime() + SAVE_INTERVAL);
                }
                () = changed, if running.len() < definition.concurrency => {}
                () = delay => {}
            }
        }
    }

    /// Stores the cursors of the projection `name` that have waited for the timer.
    fn save_cursors(&self, name: &str, partition: usize) {
        let mut state = self.state.lock();
        let shards = state
            .shards
            .values()
            .filter(|it| it.partition() == partition);
        for ownership in shards.map(Shard::ownership).collect::<Vec<_>>() {
            if let Some(cursor) = state.projections.cursor_mut(ownership.shard, name)
                && cursor.unsaved.take().is_some()
            {
                let commit = store(name, &cursor.stored);
                drop(self.push(&mut state, ownership, commit));
            }
        }
    }

    async fn run_round(&self, definition: &Definition, mut parts: Vec<Part>) {
        match &definition.mode {
            Mode::AtLeastOnce(handler) => {
                for part in &mut parts {
                    part.is_verified = true;
                    part.error = self.load_part(definition, part).await.err();
                    self.handle_part(definition, handler, &(), part).await;
                }
            }
            Mode::ToEntities(handler) => {
                for part in &mut parts {
                    if let Some(imported) = part.imported.as_ref().filter(|_| !part.is_verified)
                        && let Err(refusal) =
                            Box::pin(self.check_imported(definition, imported)).await
                    {
                        part.error = Some(refusal);
                        continue;
                    }
                    part.is_verified = true;
                    let loaded = self.load_part(definition, part).await;
                    part.error = loaded
                        .and_then(|()| self.send_part(definition, handler, part))
                        .err();
                }
            }
            #[cfg(feature = "postgres")]
            Mode::ExactlyOnce(database) => {
                Box::pin(database.run_round(self, definition, &mut parts)).await
            }
        }
        for part in parts {
            self.finish_part(definition, &part);
        }
    }

    /// Reads the items of `part`.
    pub(super) async fn load_part(
        &self,
        definition: &Definition,
        part: &mut Part,
    ) -> Result<(), Refusal> {
        self.leased_epoch(part.ownership.shard)?;
        if part.offset == 0 && definition.starts_at_oldest {
            part.offset = part.feed.start;
        }
        if part.offset < part.feed.start {
            return Err(Refusal::failed(format_args!(
                "the retention has deleted the first {} items, but only {} have been handled; to \
                 go without them, use `start_at_oldest` and rebuild the projection",
                part.feed.start, part.offset
            )));
        }
        let offsets = part.offset..part.feed.end.min(part.offset + part.limit as u64);
        if offsets.is_empty() {
            return Ok(());
        }
        let ownership = part.ownership;
        let mut items = {
            let state = self.state.lock();
            state.shards.owned(ownership)?;
            state.projections.recent.get(ownership.shard, &offsets)
        };
        if items.is_empty() {
            self.state.lock().counters.projection_reads += 1;
            // Boxed, so that the future of a round is small.
            items = Box::pin(self.read_feed(ownership, offsets)).await?;
            Box::pin(self.read_contents(ownership, &mut items)).await?;
            for item in &mut items {
                let provenance = item.provenance.as_ref();
                if provenance.is_some_and(|it| it.is_handled(part.imported.as_deref())) {
                    item.content = Content::Absent;
                }
            }
        }
        part.items = items;
        Ok(())
    }

    /// Passes the items of `part` to `handler`, until one fails or the projection must stop.
    pub(super) async fn handle_part<T: Clone + Sync>(
        &self,
        definition: &Definition,
        handler: &Handler<T>,
        argument: &T,
        part: &mut Part,
    ) {
        for item in &part.items {
            match self.may_continue(&definition.name, part) {
                Ok(true) => {}
                stopped => return part.error = stopped.err(),
            }
            if item.content != Content::Absent
                && let Err(error) = call(handler, argument, item, definition.attempt_timeout).await
            {
                return part.error = Some(self.item_failed(item, error));
            }
            part.handled += 1;
        }
    }

    pub(super) fn item_failed(&self, item: &Item, error: impl Display) -> Refusal {
        let number = item.number;
        let entity = &item.entity;
        Refusal::failed(format_args!(
            "item {number} of {}/{entity}: {error:#}",
            self.name
        ))
    }

    fn may_continue(&self, name: &str, part: &Part) -> Result<bool, Refusal> {
        self.leased_epoch(part.ownership.shard)?;
        self.state.lock().may_continue(name, part)
    }

    fn finish_part(&self, definition: &Definition, part: &Part) {
        let mut state = self.state.lock();
        let name = &definition.name;
        let Ok(shard) = state.shards.owned(part.ownership) else {
            return;
        };
        let end = shard.feed().durable;
        let Some(cursor) = state.projections.cursor_mut(part.ownership.shard, name) else {
            return;
        };
        let before = cursor.stored.clone();
        cursor.is_running = false;
        if before.generation == part.generation {
            self.advance(definition, cursor, part, end);
        }
        let commit = cursor
            .must_save(definition, &before, part.items.first())
            .then(|| store(name, &cursor.stored));
        cursor.answer_waiters();
        let stoppers = std::mem::take(&mut cursor.stoppers);
        let attempts = cursor.failures;
        state.projections.release_handled(part.ownership.shard);
        if let Some(commit) = commit {
            drop(self.push(&mut state, part.ownership, commit));
        }
        let error = part
            .error
            .as_ref()
            .filter(|it| matches!(it, Refusal::Failed(_)));
        if error.is_some() {
            state.projections.count_failure(name);
        }
        let delivered = state.check_delivered(part.ownership, name);
        drop(state);
        for reply in stoppers {
            let delivered = delivered.clone();
            self.after_write(part.ownership, AwaitedWrite::Last, |it| {
                reply.send(it.and(delivered))
            });
        }
        if let Some(error) = error
            && let Some(suppressed) = self.admit_warning("projection")
        {
            let entity_type = &*self.name;
            let shard = part.ownership.shard;
            let error = error.text();
            tracing::error!(
                entity_type,
                projection = &**name,
                shard,
                attempts,
                error,
                suppressed,
                "a projection failed; retrying"
            );
        }
    }

    fn advance(&self, definition: &Definition, cursor: &mut Cursor, part: &Part, end: u64) {
        cursor.stored.offset = part.offset + part.handled as u64;
        cursor.is_verified = part.is_verified;
        let next = part.items.get(part.handled).or_else(|| part.items.last());
        let since = next.map(|it| it.time).or(cursor.behind_since);
        cursor.behind_since =
            (cursor.stored.offset < end).then(|| since.unwrap_or_else(|| self.wall_time()));
        match &part.error {
            None => {
                let is_large = part.items.iter().map(Item::size).sum::<usize>() > MAX_PAGE_SIZE / 2;
                cursor.page_len = match is_large {
                    true => part.items.len().div_ceil(2),
                    false => cursor.page_len.max(2 * part.handled),
                };
                // A round that was undone because of another shard has proved nothing.
                if part.handled == part.items.len() {
                    cursor.failures = 0;
                    cursor.stored.error = None;
                }
            }
            Some(error) => {
                cursor.failures = if part.handled > 0 {
                    1
                } else {
                    cursor.failures.saturating_add(1)
                };
                let random = self.runtime.system().random();
                let delay =
                    retry_delay(&definition.backoff, cursor.failures, Duration::ZERO, random);
                cursor.retry_at = self.uptime().saturating_add(delay);
                // The entities report an outage of their store or a lost lease.
                if let Refusal::Failed(text) = error {
                    cursor.page_len = 1;
                    cursor.stored.error = Some(text.clone());
                }
            }
        }
    }
}

impl ProjectionTable {
    /// Returns up to `room` rounds in `shards`, which continue after `last_shard`, and when a retry
    /// is due.
    fn plan(
        &mut self,
        definition: &Definition,
        mut shards: Vec<&Shard>,
        room: usize,
        last_shard: &mut u32,
        now: Duration,
    ) -> (Vec<Vec<Part>>, Option<Duration>) {
        let mut rounds = Vec::<Vec<Part>>::new();
        let mut retry_at = None;
        let mut items_left = 0;
        // Items that keep timing out must leave a round for the other shards.
        let cursors = shards
            .iter()
            .filter_map(|it| self.cursor(it.ownership().shard, &definition.name));
        let retrying = cursors
            .filter(|it| it.is_running && it.failures > 0)
            .count();
        let mut retries_left = (definition.concurrency - 1).max(1).saturating_sub(retrying);
        let served = shards.partition_point(|it| it.ownership().shard <= *last_shard);
        shards.rotate_left(served);
        for shard in shards {
            let ownership = shard.ownership();
            let feed = shard.feed();
            let cursor = self.cursor_mut(ownership.shard, &definition.name);
            let is_idle =
                |it: &&mut Cursor| !it.is_running && !it.is_delivering && !it.stored.is_paused;
            let Some(cursor) = cursor.filter(is_idle) else {
                continue;
            };
            let behind = feed.durable.saturating_sub(cursor.stored.offset);
            if behind == 0 && cursor.is_verified {
                continue;
            }
            if cursor.retry_at > now {
                retry_at = Some(cursor.retry_at.min(retry_at.unwrap_or(Duration::MAX)));
                continue;
            }
            if cursor.failures > 0 {
                let Some(left) = retries_left.checked_sub(1) else {
                    continue;
                };
                retries_left = left;
            }
            let has_room = |it: &Vec<Part>| it.len() < definition.mode.shards_per_round();
            if items_left == 0 || cursor.failures > 0 || !rounds.last().is_some_and(has_room) {
                if rounds.len() == room {
                    break;
                }
                rounds.push(Vec::new());
                items_left = definition.batch_size;
            }
            let limit = cursor.page_len.min(items_left).min(behind.max(1) as usize);
            items_left = if cursor.failures > 0 {
                0
            } else {
                items_left - limit
            };
            cursor.is_running = true;
            *last_shard = ownership.shard;
            let round = rounds.last_mut().expect("a round was just added");
            round.push(Part::new(ownership, cursor, feed, limit));
        }
        (rounds, retry_at)
    }
}

impl State {
    /// Returns whether the projection `name` has been neither paused nor rebuilt during `part`.
    pub(super) fn may_continue(&self, name: &str, part: &Part) -> Result<bool, Refusal> {
        self.shards.owned(part.ownership)?;
        let cursor = self.projections.cursor(part.ownership.shard, name);
        let stored = cursor.map(|it| &it.stored);
        Ok(stored.is_some_and(|it| !it.is_paused && it.generation == part.generation))
    }
}

/// Runs `handler`, and treats a panic or a timeout as a failure.
async fn call<T: Clone + Sync>(
    handler: &Handler<T>,
    argument: &T,
    item: &Item,
    limit: Duration,
) -> ActorResult {
    let mut handled = catch_panic(|| handler(argument.clone(), item))??;
    let handled = poll_fn(|cx| {
        catch_panic(|| handled.as_mut().poll(cx)).unwrap_or_else(|panic| Poll::Ready(Err(panic)))
    });
    let late = |_| Failure::message(format!("the handler has not returned within {limit:?}"));
    // A handler that never waits must not keep the other tasks from running.
    tokio::task::coop::consume_budget().await;
    timeout(limit, handled).await.map_err(late)?
}
