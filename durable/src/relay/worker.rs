//! [`Relay`]: turns the rows of the inbox into messages, while this node owns their sender.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::Failure;
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::claimant::{ClaimError, Claimant};
use super::history::History;
use super::message::{RecipientTag, decode_row, tag_of};
use super::row::{ROW_OVERHEAD, Row, RowId};
use super::sender::InvalidRow;
use super::table::{Backlog, Filter, InboxTable, Page, Unread, in_time};
use crate::delivery::dispatcher::{Room, Uncommitted};
use crate::handle::{OwnedShard, SharedEngine};
use crate::shard::commit::Commit;
use crate::shard::queue::{INBOX_SENDER, Route};
use crate::store::records::{Address, Body};
use crate::wire::Refusal;
use crate::workers::waiting::RETRY_DELAYS;

/// The pause once all rows have been taken. A notification would need a lock that all senders
/// share.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often the table is read from its start. A restore behind a pooler may cause no error.
const RESTART_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest time between two counts of the rows.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// How many times its own duration a count is followed by a pause, because it reads all rows.
const MEASURE_PAUSE_FACTOR: u32 = 20;

/// The size of the smallest page that is read.
const MIN_PAGE_SIZE: usize = 64 << 10;

pub(super) struct Relay {
    pub(super) engine: Arc<SharedEngine>,
    pub(super) table: Box<dyn InboxTable>,
    pub(super) claimant: Claimant,
    /// How long taken rows are kept.
    pub(super) retention: Duration,
    /// Set while this node runs the relay, and has found that another cluster owns the inbox.
    pub(super) other_owner: Mutex<Option<String>>,
    /// The last count, and when it was taken. `None` while another node runs the relay.
    pub(super) backlog: Mutex<Option<(Backlog, Instant)>>,
    pub(super) taken: AtomicU64,
    pub(super) failures: AtomicU64,
}

/// How far the relay has read. It only saves work, so it can be forgotten at any time.
#[derive(Default)]
struct Progress {
    /// For all recipients that are not `full`.
    unread: Unread,
    /// The recipients that had no room. Their rows stay in the table, and are read separately.
    full: BTreeMap<RecipientTag, FullRecipient>,
    /// The size of the rows that those have last had room for.
    refilled_size: usize,
    /// The size of the rows of the last page that fitted, if it has filled the whole backlog.
    fitted_size: Option<usize>,
}

struct FullRecipient {
    to: Address,
    unread: Unread,
    /// A page begins with the oldest rows, so without turns, one recipient could get every page.
    has_had_turn: bool,
}

/// The rows that one commit takes.
#[derive(Default)]
struct Batch {
    commit: Commit,
    rows: Vec<RowId>,
    /// The number of those for each recipient.
    counts: HashMap<Address, usize>,
    /// What they take of a page.
    size: usize,
}

/// Whether more rows can be taken at once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Remaining {
    Nothing,
    MoreRows,
}

impl Relay {
    pub(super) async fn run(self: Arc<Self>) -> ! {
        let number = self.engine.node.sharding.shard_of(INBOX_SENDER);
        loop {
            let shard = self.engine.wait_for_shard(number).await;
            tokio::select! {
                biased;
                () = shard.lost() => {}
                never = self.relay(&shard) => match never {},
                never = self.measure() => match never {},
            }
            *self.backlog.lock() = None;
            *self.other_owner.lock() = None;
        }
    }

    async fn relay(&self, shard: &OwnedShard) -> ! {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        loop {
            match self.relay_from_start(shard).await {
                Ok(()) => retry.reset(),
                Err(refusal) => {
                    self.report(&refusal);
                    retry.wait().await;
                }
            }
        }
    }

    /// Takes rows for one [`RESTART_INTERVAL`].
    async fn relay_from_start(&self, shard: &OwnedShard) -> Result<(), Refusal> {
        in_time(self.claim()).await?;
        self.table.observe_clock(self.engine.wall_time());

        let mut history = History::open(shard, &*self.table, self.retention).await?;
        let mut progress = Progress::default();
        let end = Instant::now() + RESTART_INTERVAL;
        while Instant::now() < end {
            history.expire_if_due().await?;

            let of_full = self.refill(shard, &mut history, &mut progress).await?;
            let of_others = self.take_next(shard, &mut history, &mut progress).await?;
            if of_full.max(of_others) == Remaining::Nothing {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Fails unless this cluster owns the inbox, and logs when that changes.
    async fn claim(&self) -> Result<(), Failure> {
        let claimed = self.table.claim(&self.claimant).await;

        let mut other_owner = self.other_owner.lock();
        match &claimed {
            Ok(()) if other_owner.is_some() => {
                logging::info!("this cluster owns the inbox again");
                *other_owner = None;
            }
            Err(ClaimError::OtherOwner(error)) if other_owner.as_ref() != Some(error) => {
                logging::error!(
                    error,
                    "this cluster has stopped taking the rows of the inbox"
                );
                *other_owner = Some(error.clone());
            }
            _ => {}
        }

        Ok(claimed?)
    }

    /// Takes a page of the rows whose recipients are not known to be full.
    async fn take_next(
        &self,
        shard: &OwnedShard,
        history: &mut History<'_>,
        progress: &mut Progress,
    ) -> Result<Remaining, Refusal> {
        // The more rows a recipient gets at once, the less each one costs.
        let wanted_size = progress.fitted_size.take().map_or(usize::MAX, size_after);

        let Progress { unread, full, .. } = progress;
        let tags: Vec<_> = full.keys().cloned().collect();
        let mut page = self
            .read(history, unread, Filter::Except(&tags), wanted_size)
            .await?;
        let mut remaining = page.remaining();

        let mut batch = Batch::default();
        for (index, row) in page.rows.iter().enumerate() {
            let tag = tag_of(&row.message);
            // It may have room again, but this row must not overtake the earlier ones.
            if full.contains_key(&tag) {
                continue;
            }

            let (to, body) = message_of(row, history)?;
            match batch.room_for(shard, &to) {
                Room::Ample | Room::Little => batch.add(shard, row, to, body),
                Room::NoneForRecipient => {
                    let recipient = FullRecipient {
                        to,
                        unread: unread.clone(),
                        has_had_turn: true,
                    };
                    full.insert(tag, recipient);
                }
                Room::NoneAtAll => {
                    progress.fitted_size = Some(batch.size);
                    page.truncate(index);
                    remaining = Remaining::Nothing;
                    break;
                }
            }
        }

        self.take(history, batch).await?;
        unread.advance(page.next, &page.invisible);
        Ok(remaining)
    }

    /// Takes a page of the rows that were left for full recipients, of those that have room again.
    async fn refill(
        &self,
        shard: &OwnedShard,
        history: &mut History<'_>,
        progress: &mut Progress,
    ) -> Result<Remaining, Refusal> {
        let mut ready = progress.take_ready(shard);
        let unread = ready.values().map(|recipient| recipient.unread.clone());
        let Some(unread) = unread.reduce(Unread::union) else {
            return Ok(Remaining::Nothing);
        };

        // The later transactions have not been read for anyone.
        let until = progress.unread.from;
        let tags: Vec<_> = ready.keys().cloned().collect();
        let filter = Filter::Only { tags: &tags, until };

        let wanted_size = size_after(progress.refilled_size);
        let page = self.read(history, &unread, filter, wanted_size).await?;

        // The first transaction that is left, for each recipient that fills up again.
        let mut left = BTreeMap::<_, i64>::new();
        let mut batch = Batch::default();
        for row in &page.rows {
            let tag = tag_of(&row.message);
            if let Some(recipient) = ready.get_mut(&tag) {
                recipient.has_had_turn = true;
            }

            let (to, body) = message_of(row, history)?;
            if let Some(first) = left.get_mut(&tag) {
                *first = row.transaction.min(*first);
            } else if let Room::Ample | Room::Little = batch.room_for(shard, &to) {
                batch.add(shard, row, to, body);
            } else {
                left.insert(tag, row.transaction);
            }
        }

        progress.refilled_size = batch.size;
        self.take(history, batch).await?;

        for (tag, mut recipient) in ready {
            let next = left.get(&tag).copied().into_iter().chain(page.next).min();
            recipient
                .unread
                .advance(next.or(Some(until)), &page.invisible);
            if next.is_some() {
                progress.full.insert(tag, recipient);
            } else {
                progress.unread = recipient.unread.union(take(&mut progress.unread));
            }
        }
        Ok(page.remaining())
    }

    /// Reads up to `wanted_size` bytes of rows, or as many as fit into one commit.
    async fn read(
        &self,
        history: &History<'_>,
        unread: &Unread,
        filter: Filter<'_>,
        wanted_size: usize,
    ) -> Result<Page, Refusal> {
        let max_size = wanted_size.min(self.engine.settings.max_commit_size() - ROW_OVERHEAD);
        let page = self.table.read(history.last(), unread, filter, max_size);
        let mut page = in_time(page).await?;

        page.rows.sort_by_key(Row::order);
        Ok(page)
    }

    /// Commits the messages of `batch`, and then moves its rows out of the table.
    async fn take(&self, history: &mut History<'_>, batch: Batch) -> Result<(), Refusal> {
        let Batch {
            mut commit,
            rows,
            size,
            ..
        } = batch;
        if rows.is_empty() {
            return Ok(());
        }

        commit.needs_space = true;
        // The room has been checked for each row.
        commit.exceeds_backlog = true;

        let previous = history.last();
        let taken = history.record(commit, rows, size).await?;
        self.taken
            .fetch_add(taken.rows.len() as u64, Ordering::Relaxed);

        history.keep(previous, &[taken]).await
    }

    async fn measure(&self) -> ! {
        loop {
            let start = Instant::now();
            match in_time(self.table.measure()).await {
                Ok(backlog) => *self.backlog.lock() = Some((backlog, start)),
                Err(refusal) => self.report(&refusal),
            }

            let pause = start.elapsed() * MEASURE_PAUSE_FACTOR;
            sleep(pause.max(MEASURE_INTERVAL)).await;
        }
    }

    fn report(&self, refusal: &Refusal) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.engine.admit_warning("inbox") {
            let error = refusal.text();
            logging::warn!(
                error,
                suppressed,
                "cannot take the rows of the inbox; retrying"
            );
        }
    }
}

impl Progress {
    /// Removes the full recipients that have room again, and have yet to have their turn.
    fn take_ready(&mut self, shard: &OwnedShard) -> BTreeMap<RecipientTag, FullRecipient> {
        // With only a little room, a recipient would cost a read and a commit for each few rows.
        let empty = Batch::default();
        let is_ready = |recipient: &FullRecipient| {
            !recipient.has_had_turn && empty.room_for(shard, &recipient.to) == Room::Ample
        };

        if !self.full.values().any(is_ready) {
            for recipient in self.full.values_mut() {
                recipient.has_had_turn = false;
            }
        }

        let ready = self.full.extract_if(.., |_, recipient| is_ready(recipient));
        ready.collect()
    }
}

impl Page {
    const fn remaining(&self) -> Remaining {
        match self.next {
            Some(_) => Remaining::MoreRows,
            None => Remaining::Nothing,
        }
    }
}

impl Batch {
    fn room_for(&self, shard: &OwnedShard, to: &Address) -> Room {
        let route = Route {
            shard: shard.number(),
            sender: INBOX_SENDER.into(),
            to: to.clone(),
            timer: None,
        };
        let uncommitted = Uncommitted {
            on_route: self.counts.get(to).copied().unwrap_or(0),
            total: self.rows.len(),
        };
        shard
            .engine
            .read(|engine| engine.inbox_room(&route, uncommitted))
    }

    fn add(&mut self, shard: &OwnedShard, row: &Row, to: Address, body: Body) {
        *self.counts.entry(to.clone()).or_default() += 1;

        let context = shard.context();
        context.enqueue_message(&mut self.commit, INBOX_SENDER.into(), to, body);
        self.rows.push(row.id);
        self.size += row.size();
    }
}

/// Returns the size of the next page, after the last one has had room for `taken_size` bytes. Rows
/// that have no room are read in vain.
fn size_after(taken_size: usize) -> usize {
    (2 * taken_size).max(MIN_PAGE_SIZE)
}

fn message_of(row: &Row, history: &History<'_>) -> Result<(Address, Body), Refusal> {
    let (to, payload) = decode_row(&row.message).or_else(|error| InvalidRow::wrap(row, &error))?;

    let body = Body {
        seed: Some(row.seed(history.begun_at)),
        ..Body::message(payload)
    };
    Ok((to, body))
}
