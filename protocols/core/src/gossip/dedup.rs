//! Deduplication of user broadcasts by sequence number.

/// The number of a member's latest broadcast sequence numbers that are tracked individually to
/// detect duplicates. Equals the capacity of the broadcast queue.
const WINDOW_SIZE: u32 = 256;

/// A sliding window over the broadcasts received from one member, for at-most-once delivery. The
/// latest 256 sequence numbers are tracked exactly, and older ones count as duplicates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct DedupWindow {
    highest_seq: u32,
    /// A ring buffer with one bit per sequence number, set once that broadcast is received.
    bitmap: [u64; 4],
}

impl DedupWindow {
    /// Marks broadcast `seq` as received. Returns `false` if it is a duplicate or too old to track.
    pub(super) fn insert(&mut self, seq: u32) -> bool {
        if seq > self.highest_seq {
            // The window advances, so clear the bits that the new sequence numbers reuse.
            let oldest = seq.saturating_sub(WINDOW_SIZE - 1);
            for new in oldest.max(self.highest_seq + 1)..=seq {
                *self.word(new) &= !bit(new);
            }
            self.highest_seq = seq;
        }

        let is_new = self.highest_seq - seq < WINDOW_SIZE && *self.word(seq) & bit(seq) == 0;
        if is_new {
            *self.word(seq) |= bit(seq);
        }

        is_new
    }

    const fn word(&mut self, seq: u32) -> &mut u64 {
        &mut self.bitmap[seq as usize / 64 % 4]
    }
}

const fn bit(seq: u32) -> u64 {
    1 << (seq % 64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn accepts_each_seq_once_and_is_exact_within_the_window(seqs in vec(1_u32..800, 0..900)) {
            let mut window = DedupWindow::default();
            let mut model = BTreeSet::new();
            for seq in seqs {
                let highest_seq = model.last().copied().unwrap_or(0);
                let is_too_old = highest_seq >= seq + WINDOW_SIZE;
                prop_assert_eq!(window.insert(seq), model.insert(seq) && !is_too_old);
            }
        }
    }
}
