//! The stored format of a record. A trailer with the record's key and a checksum detects corruption
//! and misdirected writes.

use crc32c::crc32c_append;
use thiserror::Error;

use super::storage::RecordKey;

/// The size of the trailer: the 17-byte key, then a CRC-32C of the payload and the key.
const TRAILER_LEN: usize = 21;

/// The seed of record checksums. It names the format, so a record of another one fails the check.
const CHECKSUM_SEED: u32 = u32::from_be_bytes(*b"grj1");

/// A record that failed its integrity check when it was read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("integrity check failed in journal {journal:?}: {key} {kind}")]
#[non_exhaustive]
pub struct CorruptRecord {
    /// The name of the journal.
    pub journal: String,
    /// The storage key (journal, keyspace and index) of the corrupt record.
    pub key: RecordKey,
    /// The integrity check that the record failed: its checksum, its length or its key.
    pub kind: CorruptionKind,
}

/// The reason why a journal record failed its integrity check.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CorruptionKind {
    /// The stored checksum does not match the record's content.
    #[error("is corrupt: stored checksum {stored:08x} differs from computed {computed:08x}")]
    ChecksumMismatch {
        /// The checksum in the record's trailer.
        stored: u32,
        /// The checksum of the bytes that were read.
        computed: u32,
    },
    /// The record is shorter than its trailer. Contains its length in bytes.
    #[error("is corrupt: truncated to {0} bytes, which is shorter than the record trailer")]
    Truncated(usize),
    /// The record is stored under a different key than it was written for. Contains the intended
    /// key.
    #[error("was overwritten by a misdirected write of {0}")]
    MisdirectedWrite(RecordKey),
}

/// Returns a buffer for a record of up to `size` bytes, which the trailer will not reallocate.
pub(crate) fn record_buffer(size: usize) -> Vec<u8> {
    Vec::with_capacity(size + TRAILER_LEN)
}

pub(super) fn append_trailer(key: RecordKey, mut record: Vec<u8>) -> Vec<u8> {
    record.reserve_exact(TRAILER_LEN);
    record.extend_from_slice(&key.to_bytes());
    let checksum = crc32c_append(CHECKSUM_SEED, &record);
    record.extend_from_slice(&checksum.to_le_bytes());
    record
}

pub(super) fn verify_and_strip_trailer(
    journal: &str,
    key: RecordKey,
    mut record: Vec<u8>,
) -> Result<Vec<u8>, CorruptRecord> {
    let corrupt = |kind| CorruptRecord {
        journal: journal.to_owned(),
        key,
        kind,
    };

    let Some(length) = record.len().checked_sub(TRAILER_LEN) else {
        return Err(corrupt(CorruptionKind::Truncated(record.len())));
    };

    let (body, checksum) = record
        .split_last_chunk()
        .expect("the trailer contains a checksum");
    let checksum = u32::from_le_bytes(*checksum);
    let computed = crc32c_append(CHECKSUM_SEED, body);
    if checksum != computed {
        return Err(corrupt(CorruptionKind::ChecksumMismatch {
            stored: checksum,
            computed,
        }));
    }

    let key_bytes = body.last_chunk().expect("the trailer contains a key");
    let stored_key = RecordKey::from_bytes(*key_bytes);
    if stored_key != key {
        return Err(corrupt(CorruptionKind::MisdirectedWrite(stored_key)));
    }

    record.truncate(length);
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_single_bit_flip_is_detected() {
        let key = RecordKey {
            journal: 3,
            keyspace: 1,
            index: 7,
        };
        let record = append_trailer(key, b"some entries".to_vec());
        assert_eq!(
            verify_and_strip_trailer("orders", key, record.clone()),
            Ok(b"some entries".to_vec())
        );

        for bit in 0..record.len() * 8 {
            let mut record = record.clone();
            record[bit / 8] ^= 1 << (bit % 8);
            let error = verify_and_strip_trailer("orders", key, record)
                .expect_err("a flipped bit should be detected");
            assert!(
                matches!(error.kind, CorruptionKind::ChecksumMismatch { .. }),
                "{error}"
            );
        }
    }
}
