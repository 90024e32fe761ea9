//! [`Neighbors`]: the members that a node probes, and their order.
//!
//! # Design
//!
//! In SWIM, each node probes all others in turn. Over connections, it would then keep one to every
//! member, or open one for each probe. Here the members form a ring, in the order of the hashes of
//! their names, and each probes only the nearest ones on both sides. Every member is still probed
//! once per interval, and the hash puts its neighbors in other racks than its own.

use greenroom_machine::SeededRng;

use super::member_table::MemberTable;
use super::random::insert_randomly;

/// The number of neighbors on each side. It leaves enough to confirm a suspicion when half of the
/// members are gone.
pub(super) const NEIGHBORS_PER_SIDE: usize = 5;

/// The probe targets of a node, by their index in the member table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Neighbors {
    all: Vec<u32>,
    /// Those that are still to be probed in this round. The next target is last.
    round: Vec<u32>,
    /// Whether a member has come or gone since they were chosen.
    is_outdated: bool,
}

impl Neighbors {
    pub(super) const fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn contains(&self, index: u32) -> bool {
        self.all.contains(&index)
    }

    /// Chooses the neighbors again if they are outdated, and returns the new ones.
    pub(super) fn update<A>(&mut self, table: &MemberTable<A>, rng: &mut SeededRng) -> Vec<u32> {
        if !std::mem::take(&mut self.is_outdated) {
            return Vec::new();
        }

        let current = nearest(table);
        let mut new = current.clone();
        new.retain(|index| !self.contains(*index));

        self.round.retain(|index| current.contains(index));
        for &index in &new {
            insert_randomly(&mut self.round, index, rng);
        }

        self.all = current;
        new
    }

    /// Returns the next target in round-robin order, reshuffled each round, so that two probes of a
    /// neighbor are at most two rounds apart.
    pub(super) fn next(&mut self, rng: &mut SeededRng) -> Option<u32> {
        debug_assert!(!self.is_outdated);
        if self.round.is_empty() {
            for &index in &self.all {
                insert_randomly(&mut self.round, index, rng);
            }
        }

        self.round.pop()
    }
}

/// Returns the active members that are nearest to the local one on the ring.
fn nearest<A>(table: &MemberTable<A>) -> Vec<u32> {
    let origin = table.local().ring_position;
    let distance = |index| (table.get(index).ring_position.wrapping_sub(origin), index);
    let mut peers: Vec<_> = table.active_peers().map(distance).collect();

    if peers.len() > 2 * NEIGHBORS_PER_SIDE {
        let far = NEIGHBORS_PER_SIDE..peers.len() - NEIGHBORS_PER_SIDE;
        let (before, ..) = peers.select_nth_unstable(far.end);
        before.select_nth_unstable(far.start);
        peers.drain(far);
    }

    // The selection leaves the order open, which must not depend on the standard library.
    peers.sort_unstable();
    peers.into_iter().map(|(_, index)| index).collect()
}
