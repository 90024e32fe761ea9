//! Random choices of members.

use greenroom_machine::SeededRng;

use super::machine::Gossip;
use super::member::MemberState;
use super::member_table::LOCAL_INDEX;

fn random_below(rng: &mut SeededRng, limit: usize) -> usize {
    // The modulo bias is negligible at any realistic cluster size.
    (rng.next_u64() % limit.max(1) as u64) as usize
}

/// Adds `item` to a shuffled list, which stays shuffled.
pub(super) fn insert_randomly<T>(list: &mut Vec<T>, item: T, rng: &mut SeededRng) {
    list.push(item);
    let last = list.len() - 1;
    let other = random_below(rng, list.len());
    list.swap(last, other);
}

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn random_below(&mut self, limit: usize) -> usize {
        random_below(&mut self.rng, limit)
    }

    /// Returns the indexes of up to `count` random peers that could reach `target` for this node.
    pub(super) fn random_helpers(&mut self, count: usize, target: u32) -> Vec<u32> {
        // Draw one more than needed, because the target may be among them.
        let is_alive = |state| state == MemberState::Alive;
        let mut helpers = self.random_members(count.saturating_add(1), is_alive);
        helpers.retain(|helper| *helper != target);
        helpers.truncate(count);
        helpers
    }

    /// Returns the indexes of up to `count` random peers whose state matches `predicate`.
    pub(super) fn random_members(
        &mut self,
        count: usize,
        predicate: impl Fn(MemberState) -> bool,
    ) -> Vec<u32> {
        let slot_count = self.table.slot_count();
        let count = count.min(slot_count as usize);
        let is_eligible = |gossip: &Self, index| {
            index != LOCAL_INDEX && predicate(gossip.table.get(index).state())
        };

        let mut chosen = Vec::with_capacity(count);

        // Most members are active, so a few random draws usually suffice. A full scan is slow with
        // thousands of members.
        for _ in 0..count * 4 {
            let index = self.random_below(slot_count as usize) as u32;
            if chosen.len() < count && is_eligible(self, index) && !chosen.contains(&index) {
                chosen.push(index);
            }
        }

        if chosen.len() < count {
            chosen = (0..slot_count)
                .filter(|index| is_eligible(self, *index))
                .collect();

            for position in 0..count.min(chosen.len()) {
                let other = position + self.random_below(chosen.len() - position);
                chosen.swap(position, other);
            }

            chosen.truncate(count);
        }

        chosen
    }
}
