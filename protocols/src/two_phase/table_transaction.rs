//! [`TableTransaction`]: one transaction's view of a table.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

pub(super) type RowMap<R> = BTreeMap<String, R>;

/// One transaction's isolated view of a [`TransactionalTable`](super::TransactionalTable),
/// including its own uncommitted changes.
#[derive(Debug)]
pub struct TableTransaction<'a, R> {
    rows: &'a RowMap<(u64, R)>,
    /// The keys that prepared transactions have locked.
    locks: &'a BTreeSet<String>,
    /// The uncommitted new value of each row that this transaction has changed; `None` if it
    /// removed the row.
    pub(super) changes: RowMap<Option<R>>,
    /// All keys that the transaction has read or written.
    pub(super) accessed_keys: BTreeSet<String>,
    /// Whether the transaction has encountered a locked row.
    pub(super) is_blocked: bool,
}

/// The error when another transaction has locked a row. Propagate it with `?`; the operation is
/// retried later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("another transaction has locked the row")]
#[non_exhaustive]
pub struct RowLocked;

impl<'a, R: Clone> TableTransaction<'a, R> {
    pub(super) const fn new(rows: &'a RowMap<(u64, R)>, locks: &'a BTreeSet<String>) -> Self {
        Self {
            rows,
            locks,
            changes: BTreeMap::new(),
            accessed_keys: BTreeSet::new(),
            is_blocked: false,
        }
    }

    fn record_access(&mut self, key: &str) -> Result<(), RowLocked> {
        if self.locks.contains(key) {
            self.is_blocked = true;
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
