//! [`Row`]: one row of the inbox, and what identifies it.

use serde::{Deserialize, Serialize};

use crate::store::records::{KeySeed, digest};
use crate::wall_time::WallTime;

/// The most bytes that the records of a row take in a commit, besides the row itself.
pub(super) const ROW_OVERHEAD: usize = 512;

/// A restored database can repeat a transaction and a number, but not at the same time.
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
    /// The transaction under which it is read. A row that was given back counts as a transaction of
    /// its own, with a negative ID, so that it comes before those that were never taken.
    pub(super) transaction: i64,
    pub(super) message: Vec<u8>,
}

impl Row {
    /// Returns what it takes of a page.
    pub(super) const fn size(&self) -> usize {
        ROW_OVERHEAD + self.message.len()
    }

    /// Returns the key by which the rows of a page are sorted. A transaction can get its ID early,
    /// and send only after another one has committed, so only the negative IDs count.
    pub(super) fn order(&self) -> (i64, i64) {
        (self.transaction.min(0), self.id.number)
    }

    /// Returns what the idempotency keys of its consequences follow from. That is the same whenever
    /// it is taken.
    pub(super) fn seed(&self, log_begun_at: i64) -> KeySeed {
        let earliest = WallTime::from_millis(self.id.inserted_at.cast_unsigned());
        if self.id.inserted_at > log_begun_at {
            KeySeed::new(&("row", self.id, digest(&self.message)), earliest)
        } else {
            // A cluster of format 2 may have taken it with this seed, before a restore.
            KeySeed::new(&("row", self.id), earliest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_depends_on_the_content_unless_the_row_is_older_than_the_log() {
        let id = RowId {
            transaction: 700,
            number: 3,
            inserted_at: 50,
        };
        let row = |transaction, message: &str| Row {
            id,
            transaction,
            message: message.into(),
        };

        assert_eq!(row(700, "a").seed(49), row(-1, "a").seed(10));
        assert_ne!(row(700, "a").seed(49), row(700, "b").seed(49));

        let released = KeySeed::new(&("row", 700_i64, 3_i64, 50_i64), WallTime::from_millis(50));
        assert_eq!(row(700, "a").seed(50), released);
    }
}
