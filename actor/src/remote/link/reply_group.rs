//! [`ReplyGroup`]: splits a burst of replies, so that both nodes work at the same time.
//!
//! # Design
//!
//! Callers that receive their replies together send their next asks together, in one write, and the
//! peer answers them in one write. The two nodes then take turns, each idle half of the time.
//!
//! The link therefore stops reading after a third of the pending asks have been answered, yields to
//! their callers, and writes what they send before it reads on. With 64 concurrent callers, this
//! saves a tenth of the time per ask. The size of a group grows with the number of pending asks,
//! so a busy link neither yields nor writes much more often.

/// The number of replies from which the link yields to their callers before it writes. With fewer,
/// the yield costs more than the writes that it saves.
const MIN_REPLIES_TO_YIELD: usize = 4;

/// The minimum size of a group that interrupts reading. A write costs as much as several asks, so
/// smaller groups would spend too much of their time on it.
const MIN_GROUP_SIZE: usize = 16;

/// The number of replies that the link has delivered since it last stopped reading.
#[derive(Default)]
pub(super) struct ReplyGroup {
    size: usize,
}

impl ReplyGroup {
    /// Counts a delivered reply.
    pub(super) fn add(&mut self) {
        self.size += 1;
    }

    /// Returns whether the link should stop reading. `pending_asks` returns the number of asks that
    /// still await a reply.
    pub(super) fn is_complete(&self, pending_asks: impl FnOnce() -> usize) -> bool {
        // The answered asks are no longer pending, so this is a third of the original number.
        self.size >= MIN_GROUP_SIZE && 2 * self.size >= pending_asks()
    }

    /// Starts a new group, and returns whether the link should yield to the callers of the last.
    pub(super) fn take_woke_callers(&mut self) -> bool {
        std::mem::take(&mut self.size) >= MIN_REPLIES_TO_YIELD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sizes of the groups for which the link yields, if all `pending` asks are
    /// answered at once and no caller asks again.
    fn group_sizes(mut pending: usize) -> Vec<usize> {
        let mut group = ReplyGroup::default();
        let mut sizes = Vec::new();
        while pending > 0 {
            let before = pending;
            while pending > 0 && !group.is_complete(|| pending) {
                group.add();
                pending -= 1;
            }
            sizes.extend(group.take_woke_callers().then_some(before - pending));
        }

        sizes
    }

    #[test]
    fn burst_is_split_into_few_groups() {
        assert_eq!(group_sizes(3), [0; 0]);
        assert_eq!(group_sizes(12), [12]);
        assert_eq!(group_sizes(64), [22, 16, 16, 10]);
        assert!(group_sizes(100_000).len() < 25);
    }
}
