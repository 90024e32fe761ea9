//! [`InboxTable`]: where the rows wait, and [`Unread`]: which of them to read next.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use serde::{Deserialize, Serialize};

use super::claimant::{ClaimError, Claimant};
use super::message::RecipientTag;

/// The most bytes that the records of a row take in a commit, besides the row itself.
pub(super) const ROW_OVERHEAD: usize = 512;

pub(super) trait InboxTable: Send + Sync {
    /// Creates the table and its function, if they are missing.
    fn create(&self) -> BoxFuture<'_, Result<(), Failure>>;

    /// Makes `claimant` the owner, unless there is another. Reads and deletions need this, and fail
    /// once the owner has changed.
    fn claim<'a>(&'a self, claimant: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>>;

    /// Closes the connections, if there are any, until they are needed again.
    fn disconnect(&self) {}

    /// Returns the first committed rows that `unread` and `filter` select, in the order of their
    /// IDs. With a [`ROW_OVERHEAD`] each, they take up to `max_size` bytes, unless there is one.
    fn read<'a>(
        &'a self,
        unread: &'a Unread,
        filter: Filter<'a>,
        max_size: usize,
    ) -> BoxFuture<'a, Result<Page, Failure>>;

    /// Deletes those of `rows` that exist, and returns once that is durable.
    fn delete<'a>(&'a self, rows: &'a [RowId]) -> BoxFuture<'a, Result<(), Failure>>;

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct RowId {
    /// The ID of the transaction that has inserted the row.
    pub(super) transaction: i64,
    /// Rises with each insert.
    pub(super) number: i64,
    /// By the clock of the database, in milliseconds since the Unix epoch.
    pub(super) inserted_at: i64,
}

#[derive(Clone)]
pub(super) struct Row {
    pub(super) id: RowId,
    pub(super) message: Vec<u8>,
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
        let left = self.rows.drain(len..).map(|row| row.id.transaction);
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
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Unread {
    /// This one and all later ones.
    pub(super) from: i64,
    /// Earlier ones that were still open, or have been read only in part.
    pub(super) earlier: BTreeSet<i64>,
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
