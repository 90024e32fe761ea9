//! How a record is kept: with its place and a checksum behind it, so that damage is found, and also
//! what was written to the wrong place.

use crc32c::{crc32c, crc32c_append};
use thiserror::Error;

use super::storage::{Place, StorageError};

/// The place, and the checksum of all before that.
const TAIL: usize = 21;

/// Seeds the checksum in journal format 1. It differs from the seed of format 0 in many bits, so that
/// a flipped bit does not turn a record of one format into the other.
const FORMAT: u32 = u32::from_be_bytes(*b"grj1");

/// A record that is not what was written there.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("journal {journal:?}: {place} {damage}")]
pub struct Damaged {
    /// The name of the journal.
    pub journal: String,
    /// Where it is.
    pub place: Place,
    /// What is wrong with it.
    pub damage: Damage,
}

/// What is wrong with a record.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Damage {
    /// Its bytes are others than were written.
    #[error("is damaged: its checksum is {found:08x}, and has to be {wanted:08x}")]
    Sum {
        /// The checksum that stands there.
        found: u32,
        /// That of its bytes.
        wanted: u32,
    },
    /// It is too short to be one.
    #[error("is damaged: it has {0} bytes, fewer than any record")]
    Short(usize),
    /// It was to be written somewhere else.
    #[error("was written over by {0}")]
    Misplaced(Place),
}

/// Refuses a storage whose `records` have format 0, which had numbered journals and positional
/// values. It would otherwise look empty.
pub(super) fn check_format(records: &[(Place, Vec<u8>)]) -> Result<(), StorageError> {
    let mut records = records
        .iter()
        .filter_map(|(_, record)| record.split_last_chunk());
    match records.any(|(rest, sum)| crc32c(rest) == u32::from_le_bytes(*sum)) {
        true => Err(StorageError(String::from(
            "the storage has journal format 0, but this release reads format 1; no record \
             was changed: export the data with the release that wrote it, or use an empty storage",
        ))),
        false => Ok(()),
    }
}

fn tail(place: Place) -> [u8; TAIL - 4] {
    let mut tail = [0; TAIL - 4];
    tail[..8].copy_from_slice(&place.journal.to_le_bytes());
    tail[8] = place.shelf;
    tail[9..].copy_from_slice(&place.index.to_le_bytes());
    tail
}

pub(super) fn seal(place: Place, mut record: Vec<u8>) -> Vec<u8> {
    record.reserve_exact(TAIL);
    record.extend_from_slice(&tail(place));
    let sum = crc32c_append(FORMAT, &record);
    record.extend_from_slice(&sum.to_le_bytes());
    record
}

pub(super) fn unseal(journal: &str, place: Place, mut record: Vec<u8>) -> Result<Vec<u8>, Damaged> {
    let found = |damage| Damaged {
        journal: journal.to_owned(),
        place,
        damage,
    };
    let Some(length) = record.len().checked_sub(TAIL) else {
        return Err(found(Damage::Short(record.len())));
    };
    let (rest, sum) = record.split_last_chunk().expect("a tail is longer");
    let (sum, wanted) = (u32::from_le_bytes(*sum), crc32c_append(FORMAT, rest));
    if sum != wanted {
        return Err(found(Damage::Sum { found: sum, wanted }));
    }
    let there = &rest[length..];
    if *there != tail(place) {
        let number = |at: usize| {
            let bytes = there[at..].first_chunk().copied();
            u64::from_le_bytes(bytes.unwrap_or_default())
        };
        return Err(found(Damage::Misplaced(Place {
            journal: number(0),
            shelf: there[8],
            index: number(9),
        })));
    }
    record.truncate(length);
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bit_that_changes_is_found() {
        let place = Place {
            journal: 3,
            shelf: 1,
            index: 7,
        };
        let record = seal(place, b"some entries".to_vec());
        assert_eq!(
            unseal("orders", place, record.clone()),
            Ok(b"some entries".to_vec())
        );
        for bit in 0..record.len() * 8 {
            let mut record = record.clone();
            record[bit / 8] ^= 1 << (bit % 8);
            let error = unseal("orders", place, record).expect_err("it is damaged");
            assert!(matches!(error.damage, Damage::Sum { .. }), "{error}");
        }
    }
}
