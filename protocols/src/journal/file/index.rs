//! [`Index`]: the location of each live record.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::frame::{Op, PAYLOAD, PUT_OVERHEAD};
use crate::journal::storage::RecordKey;

/// Where a record is in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Location {
    /// The number of payload bytes in the log before the record.
    pub(super) position: u64,
    pub(super) length: usize,
}

impl Location {
    /// Returns a sector in the record's segment. An empty record may be at the very end of its
    /// segment, so this is the sector of the preceding byte.
    pub(super) const fn anchor(self) -> u64 {
        (self.position - 1) / PAYLOAD as u64
    }

    const fn size(self) -> u64 {
        (PUT_OVERHEAD + self.length) as u64
    }
}

/// The live records, and the space that they use.
#[derive(Debug, Default)]
pub(super) struct Index {
    records: BTreeMap<RecordKey, Location>,
    usage: Usage,
}

#[derive(Debug, Default)]
struct Usage {
    /// The live bytes in each segment that has any, by the segment's first sector.
    segments: BTreeMap<u64, u64>,
    total: u64,
}

impl Usage {
    fn release(&mut self, location: Location) {
        let segment = self.segments.range_mut(..=location.anchor()).next_back();
        let (&segment, bytes) = segment.expect("each live record is counted");

        *bytes -= location.size();
        self.total -= location.size();

        if *bytes == 0 {
            self.segments.remove(&segment);
        }
    }
}

impl Index {
    /// Applies the `ops` of the frame that starts at sector `first` of the log, in `segment`.
    pub(super) fn apply(&mut self, segment: u64, first: u64, ops: Vec<Op>) {
        for op in ops {
            match op {
                Op::Put(key, bytes) => {
                    let location = Location {
                        position: first * PAYLOAD as u64 + bytes.start as u64,
                        length: bytes.len(),
                    };

                    *self.usage.segments.entry(segment).or_default() += location.size();
                    self.usage.total += location.size();

                    if let Some(replaced) = self.records.insert(key, location) {
                        self.usage.release(replaced);
                    }
                }
                Op::DeleteRange(keys) => {
                    for (_, deleted) in self.records.extract_if(keys, |_, _| true) {
                        self.usage.release(deleted);
                    }
                }
            }
        }
    }

    pub(super) fn get(&self, key: RecordKey) -> Option<Location> {
        self.records.get(&key).copied()
    }

    pub(super) fn range(
        &self,
        keys: RangeInclusive<RecordKey>,
    ) -> impl Iterator<Item = (&RecordKey, &Location)> {
        // `BTreeMap::range` panics if the start is after the end.
        let records = (!keys.is_empty()).then(|| self.records.range(keys));
        records.into_iter().flatten()
    }

    pub(super) const fn live_bytes(&self) -> u64 {
        self.usage.total
    }

    pub(super) fn has_records_in(&self, segment: u64) -> bool {
        self.usage.segments.contains_key(&segment)
    }
}
