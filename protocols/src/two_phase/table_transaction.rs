//! [`TableTransaction`]: what a transaction sees of a table, and changes.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use super::TransactionId;

/// Rows by their keys.
pub(super) type RowMap<R> = BTreeMap<String, R>;

/// Who has locked something. The greater one is older: it was refused more often, or came first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LockOwner {
    pub(super) conflict_retries: u32,
    pub(super) id: TransactionId,
}

impl LockOwner {
    /// Whether it may wait for the other one, which then never waits for it.
    fn may_wait_for(&self, other: &Self) -> bool {
        (self.conflict_retries, &other.id) > (other.conflict_retries, &self.id)
    }
}

/// What a transaction sees of a table, and changes: as if nobody else did meanwhile.
#[derive(Debug)]
pub struct TableTransaction<'a, R> {
    rows: &'a RowMap<(u64, R)>,
    locks: &'a RowMap<LockOwner>,
    owner: &'a LockOwner,
    /// What becomes of which key.
    pub(super) changes: RowMap<Option<R>>,
    /// All that it has seen or changed.
    pub(super) accessed_keys: BTreeSet<String>,
    /// Whether it met something that is locked, and may wait for it.
    pub(super) blocked: Option<bool>,
}

/// Somebody else has locked a row. The work is tried again later, so it is best to end it with
/// this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("another transaction has locked the row")]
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

    /// The row of this key, if there is one.
    ///
    /// # Errors
    ///
    /// [`RowLocked`], until another transaction has an end.
    pub fn get(&mut self, key: &str) -> Result<Option<R>, RowLocked> {
        self.record_access(key)?;
        Ok(match self.changes.get(key) {
            Some(change) => change.clone(),
            None => self.rows.get(key).map(|(_, row)| row.clone()),
        })
    }

    /// Puts a row there, in place of the one that is there.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub fn put(&mut self, key: &str, row: R) -> Result<(), RowLocked> {
        self.record_access(key)?;
        self.changes.insert(key.to_owned(), Some(row));
        Ok(())
    }

    /// Takes the row out, if there is one.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub fn remove(&mut self, key: &str) -> Result<(), RowLocked> {
        self.record_access(key)?;
        self.changes.insert(key.to_owned(), None);
        Ok(())
    }
}
