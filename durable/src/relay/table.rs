//! [`InboxTable`]: where the rows wait, and [`Unread`]: which of them to read next.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use tokio::time::timeout;

use super::claimant::{ClaimError, Claimant};
use super::kept::{BatchId, KeptRows};
use super::message::RecipientTag;
use super::row::Row;
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The time after which a statement is given up, and its connection closed.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) trait InboxTable: KeptRows {
    /// Creates the table and its function, if they are missing.
    fn create(&self) -> BoxFuture<'_, Result<(), Failure>>;

    /// Makes `claimant` the owner, unless there is another. Reads and changes need this, and fail
    /// once the owner has changed.
    fn claim<'a>(&'a self, claimant: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>>;

    /// Closes the connections, if there are any, until they are needed again.
    fn disconnect(&self) {}

    /// Tells a table that has no clock of its own the wall time, in milliseconds.
    fn observe_clock(&self, _now: WallTime) {}

    /// Returns the first waiting rows that `unread` and `filter` select, by [`Row::transaction`]
    /// and number. Their [sizes](Row::size) add up to at most `max_size`, unless there is only one.
    /// Fails unless the log ends with the batch `last`.
    fn read<'a>(
        &'a self,
        last: BatchId,
        unread: &'a Unread,
        filter: Filter<'a>,
        max_size: usize,
    ) -> BoxFuture<'a, Result<Page, Failure>>;

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>>;
}

pub(super) async fn in_time<T>(
    statement: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Refusal> {
    match timeout(STATEMENT_TIMEOUT, statement).await {
        Ok(result) => result.map_err(|error| Refusal::Unavailable(format!("{error:#}"))),
        Err(_) => Err(Refusal::Unavailable(format!(
            "the database has not answered within {STATEMENT_TIMEOUT:?}"
        ))),
    }
}

#[derive(Clone, Copy)]
pub(super) enum Filter<'a> {
    /// The rows for these recipients, of the transactions up to and including `until`.
    Only {
        tags: &'a [RecipientTag],
        until: i64,
    },
    Except(&'a [RecipientTag]),
}

pub(super) struct Page {
    pub(super) rows: Vec<Row>,
    /// The lowest transaction of the selected rows that are not in `rows`.
    pub(super) next: Option<i64>,
    /// The transactions that the read could not see.
    pub(super) invisible: Unread,
}

impl Page {
    /// Leaves all rows after the first `len` unread.
    pub(super) fn truncate(&mut self, len: usize) {
        let left = self.rows.drain(len..).map(|row| row.transaction);
        self.next = left.chain(self.next).min();
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Backlog {
    pub(super) rows: u64,
    /// That of the oldest row.
    pub(super) age: Duration,
}

/// The transactions that may have rows which have not been read. The default has all.
///
/// Reading from the start would find the same rows. But PostgreSQL keeps the deleted ones for as
/// long as any older transaction is open, and each read would have to pass them. A highest ID would
/// not do, because transactions commit in any order. So this follows the snapshots, like PgQ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unread {
    /// This one and all later ones.
    pub(super) from: i64,
    /// Earlier ones that were still open, or have been read only in part.
    pub(super) earlier: BTreeSet<i64>,
}

impl Default for Unread {
    fn default() -> Self {
        Self {
            from: i64::MIN,
            earlier: BTreeSet::new(),
        }
    }
}

impl Unread {
    pub(super) fn contains(&self, transaction: i64) -> bool {
        transaction >= self.from || self.earlier.contains(&transaction)
    }

    /// Removes the transactions before `next`, or all without it, except those that were
    /// `invisible`.
    pub(super) fn advance(&mut self, next: Option<i64>, invisible: &Self) {
        // The IDs have fallen, so the database has been restored.
        if invisible.from < self.from {
            *self = Self::default();
            return;
        }

        let end = next.unwrap_or(i64::MAX).min(invisible.from);
        self.earlier
            .retain(|transaction| *transaction >= end || invisible.contains(*transaction));

        if self.from < end {
            self.earlier.extend(invisible.earlier.range(self.from..end));
            self.from = end;
        }
    }

    pub(super) fn union(mut self, other: Self) -> Self {
        self.from = self.from.min(other.from);
        self.earlier.extend(other.earlier);
        self.earlier.retain(|transaction| *transaction < self.from);
        self
    }
}
