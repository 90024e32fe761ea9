//! [`MemoryInbox`]: the table of an [`Inbox`] in a test or a simulation.

use std::fmt;
use std::future::ready;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::claimant::{ClaimError, Claimant};
use super::definition::Inbox;
use super::kept::{BatchId, Expired, KeptRows, Tail, TakenBatch};
use super::memory_state::{Clock, Tables};
use super::message::InboxMessage;
use super::row::{Row, RowId};
use super::table::{Backlog, Filter, InboxTable, Page, Unread};
use crate::wall_time::WallTime;

/// The time that a change takes, so that a fault can come between a commit and its statement.
const CHANGE_LATENCY: Duration = Duration::from_millis(5);

/// Stands in for the application's database in a simulation. It outlives the nodes, and clones
/// share the rows. Pass it to [`Inbox::memory`] on each node. As the state of an `ExternalService`,
/// it is new in each run.
///
/// ```
/// # use greenroom::durable::InboxMessage;
/// # use greenroom::testkit::MemoryInbox;
/// # fn sign_up(table: &MemoryInbox, message: &InboxMessage) {
/// let mut transaction = table.begin();
/// transaction.send(message);
/// transaction.commit();
/// # }
/// ```
#[derive(Clone, Default)]
pub struct MemoryInbox(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    tables: Tables,
    clock: Clock,
    /// The number of restores so far, each of which ends all transactions.
    restores: u64,
}

/// A transaction of a [`MemoryInbox`]. Dropping it rolls it back.
#[must_use = "its messages are sent only by `commit`"]
pub struct MemoryTransaction {
    table: MemoryInbox,
    id: i64,
    /// See [`State::restores`].
    restores: u64,
    rows: Vec<Row>,
}

impl Inbox {
    /// Defines an inbox whose rows are in `table`, for a simulation.
    pub fn memory(table: &MemoryInbox) -> Self {
        Self::new(table.clone())
    }
}

impl MemoryInbox {
    /// Creates an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins a transaction.
    pub fn begin(&self) -> MemoryTransaction {
        let mut state = self.0.lock();
        let id = state.tables.begin();

        MemoryTransaction {
            table: self.clone(),
            id,
            restores: state.restores,
            rows: Vec::new(),
        }
    }

    /// Returns the number of committed rows that wait. Those that a restored cluster has lost count
    /// again once its inbox has started.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.0.lock().tables.waiting().count()
    }

    /// Returns an independent copy of all that is committed, like a dump of the database.
    #[must_use]
    pub fn backup(&self) -> Self {
        let state = State {
            tables: self.0.lock().tables.dump(),
            ..State::default()
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Replaces the contents with those of `backup`, so that new rows repeat the numbers of lost
    /// ones. The nodes may keep running. Open transactions are rolled back, even if they commit.
    pub fn restore(&self, backup: &Self) {
        let tables = backup.0.lock().tables.dump();

        let mut state = self.0.lock();
        state.tables = tables;
        state.clock.tick();
        state.restores += 1;
    }

    /// Lets the inbox go on after a restore from beyond its [retention](Inbox::retention), like the
    /// SQL statement that it reports.
    pub fn accept_gap(&self) {
        self.0.lock().tables.accepts_gap = true;
    }

    /// Runs `change` after a delay, if the log then ends with `last`.
    fn change<'a, T>(
        &'a self,
        last: BatchId,
        change: impl FnOnce(&mut Tables) -> T + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Failure>> {
        Box::pin(async move {
            sleep(CHANGE_LATENCY).await;

            let mut state = self.0.lock();
            state.tables.check_in_step(last)?;
            Ok(change(&mut state.tables))
        })
    }
}

impl MemoryTransaction {
    /// Adds `message`, like the SQL function `greenroom_send`.
    pub fn send(&mut self, message: &InboxMessage) {
        let mut state = self.table.0.lock();
        let id = RowId {
            transaction: self.id,
            number: state.tables.next_number(),
            inserted_at: state.clock.now(),
        };

        self.rows.push(Row {
            id,
            transaction: self.id,
            message: message.as_bytes().to_vec(),
        });
    }

    /// Makes all its messages visible at once.
    pub fn commit(mut self) {
        let rows = take(&mut self.rows);
        self.end(rows);
    }

    fn end(&self, committed: Vec<Row>) {
        let mut state = self.table.0.lock();
        if state.restores == self.restores {
            state.tables.end(self.id, committed);
        }
    }
}

impl Drop for MemoryTransaction {
    fn drop(&mut self) {
        self.end(Vec::new());
    }
}

impl InboxTable for MemoryInbox {
    fn create(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(ready(Ok(())))
    }

    fn claim<'a>(&'a self, _: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(ready(Ok(())))
    }

    fn observe_clock(&self, now: WallTime) {
        self.0.lock().clock.observe(now);
    }

    fn read<'a>(
        &'a self,
        last: BatchId,
        unread: &'a Unread,
        filter: Filter<'a>,
        max_size: usize,
    ) -> BoxFuture<'a, Result<Page, Failure>> {
        let tables = &self.0.lock().tables;
        let in_step = tables.check_in_step(last);
        let page = in_step.map(|()| tables.read(unread, filter, max_size));
        Box::pin(ready(page))
    }

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>> {
        let tables = &self.0.lock().tables;
        let oldest = tables.waiting().map(|stored| stored.committed_at).min();
        Box::pin(ready(Ok(Backlog {
            rows: tables.waiting().count() as u64,
            age: oldest.as_ref().map(Instant::elapsed).unwrap_or_default(),
        })))
    }
}

impl KeptRows for MemoryInbox {
    fn tail(&self) -> BoxFuture<'_, Result<Tail, Failure>> {
        Box::pin(ready(Ok(self.0.lock().tables.tail())))
    }

    fn keep<'a>(
        &'a self,
        last: BatchId,
        batches: &'a [TakenBatch],
        now: WallTime,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.change(last, move |tables| tables.keep(batches, now))
    }

    fn give_back(&self, last: BatchId, from: i64) -> BoxFuture<'_, Result<(), Failure>> {
        self.change(last, move |tables| tables.give_back(from))
    }

    fn expire(&self, last: BatchId, cutoff: WallTime) -> BoxFuture<'_, Result<Expired, Failure>> {
        self.change(last, move |tables| tables.expire(cutoff))
    }

    fn close_gap(
        &self,
        last: BatchId,
        restart_after: Option<BatchId>,
    ) -> BoxFuture<'_, Result<(), Failure>> {
        self.change(last, move |tables| tables.close_gap(restart_after))
    }

    fn accept_statement(&self) -> String {
        "MemoryInbox::accept_gap".to_owned()
    }

    fn count_inserted_until(&self, time: i64) -> BoxFuture<'_, Result<u64, Failure>> {
        let tables = &self.0.lock().tables;
        let old = tables
            .waiting()
            .filter(|stored| stored.row.id.inserted_at <= time);
        Box::pin(ready(Ok(old.count() as u64)))
    }
}

impl fmt::Debug for MemoryInbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryInbox")
            .field("backlog", &self.backlog())
            .finish()
    }
}

impl fmt::Debug for MemoryTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryTransaction").field(&self.id).finish()
    }
}
