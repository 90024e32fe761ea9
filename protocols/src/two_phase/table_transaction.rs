//! [`TableTransaction`]: one transaction's view of a table.
//!
//! # Design
//!
//! Wait-die orders transactions by their number of conflict retries instead of their start time, so
//! it needs no clock that nodes agree on.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::TransactionId;

pub(super) type RowMap<R> = BTreeMap<String, R>;

/// A transaction's priority for wait-die deadlock prevention. The transaction with more conflict
/// retries counts as older; on a tie, the one with the lower ID does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LockOwner {
    pub(super) conflict_retries: u32,
    pub(super) id: TransactionId,
}

impl LockOwner {
    /// Returns whether this transaction may wait for a row lock that `other` holds. Under wait-die,
    /// only an older transaction may wait for a younger one.
    fn may_wait_for(&self, other: &Self) -> bool {
        (self.conflict_retries, &other.id) > (other.conflict_retries, &self.id)
    }
}

/// One transaction's isolated view of a [`TransactionalTable`](super::TransactionalTable),
/// including its own uncommitted changes.
#[derive(Debug)]
pub struct TableTransaction<'a, R> {
    rows: &'a RowMap<(u64, R)>,
    locks: &'a RowMap<LockOwner>,
    owner: &'a LockOwner,
    /// The uncommitted new value of each row that this transaction has changed; `None` if it
    /// removed the row.
    pub(super) changes: RowMap<Option<R>>,
    /// All keys that the transaction has read or written.
    pub(super) accessed_keys: BTreeSet<String>,
    /// Set if the transaction encountered a locked row: `true` if it may wait for the lock.
    pub(super) blocked: Option<bool>,
}

/// The error when another transaction has locked a row. Propagate it with `?`; the operation is
/// retried later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("another transaction has locked the row")]
#[non_exhaustive]
pub struct RowLocked;

impl<'a, R: Clone> TableTransaction<'a, R> {
    pub(super) const fn new(
        rows: &'a RowMap<(u64, R)>,
        locks: &'a RowMap<LockOwner>,
        owner: &'a LockOwner,
    ) -> Self {
        Self {
            rows,
            locks,
            owner,
            changes: BTreeMap::new(),
            accessed_keys: BTreeSet::new(),
            blocked: None,
        }
    }

    fn record_access(&mut self, key: &str) -> Result<(), RowLocked> {
        if let Some(holder) = self.locks.get(key) {
            self.blocked = Some(self.owner.may_wait_for(holder));
            return Err(RowLocked);
        }

        if !self.accessed_keys.contains(key) {
            self.accessed_keys.insert(key.to_owned());
        }

        Ok(())
    }

    /// Returns the row for `key`, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Returns [`RowLocked`] if another transaction holds the lock on `key`.
    pub fn get(&mut self, key: &str) -> Result<Option<R>, RowLocked> {
        self.record_access(key)?;
        Ok(match self.changes.get(key) {
            Some(change) => change.clone(),
            None => self.rows.get(key).map(|(_, row)| row.clone()),
        })
    }

    /// Inserts or replaces the row for `key`.
    ///
    /// # Errors
    ///
    /// Returns [`RowLocked`] if another transaction holds the lock on `key`.
    pub fn put(&mut self, key: &str, row: R) -> Result<(), RowLocked> {
        self.record_access(key)?;
        self.changes.insert(key.to_owned(), Some(row));
        Ok(())
    }

    /// Removes the row for `key`, if there is one.
    ///
    /// # Errors
    ///
    /// Returns [`RowLocked`] if another transaction holds the lock on `key`.
    pub fn remove(&mut self, key: &str) -> Result<(), RowLocked> {
        self.record_access(key)?;
        self.changes.insert(key.to_owned(), None);
        Ok(())
    }
}
