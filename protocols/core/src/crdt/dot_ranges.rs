//! [`DotRanges`]: the part of a causal context that belongs to one replica.

use std::collections::BTreeMap;

/// A set of sequence numbers, as inclusive ranges that neither overlap nor touch. Unlike an entry
/// of a version vector it can have gaps, so deltas can be merged in any order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DotRanges(BTreeMap<u64, u64>);

impl DotRanges {
    pub(super) fn contains(&self, number: u64) -> bool {
        let preceding = self.0.range(..=number).next_back();
        preceding.is_some_and(|(_, last)| number <= *last)
    }

    /// Returns the highest number, or 0.
    pub(super) fn highest(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(_, last)| *last)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(first, last)| (*first, *last))
    }

    /// Adds `first..=last`, and returns whether the set grew.
    pub(super) fn insert(&mut self, mut first: u64, mut last: u64) -> bool {
        while let Some((&start, &end)) = self.0.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            if start <= first && last <= end {
                return false;
            }

            self.0.remove(&start);
            first = first.min(start);
            last = last.max(end);
        }

        self.0.insert(first, last);
        true
    }
}
