//! The member table: a node's local view of the cluster.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::NodeName;
use siphasher::sip::SipHasher13;

use super::member::{Member, MemberId, MemberState};
use super::message::Update;
use super::phi_accrual::PhiAccrual;
use super::suspicion::Suspicion;

/// All members known to a node, each at a stable index. The local member is at index 0.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct MemberTable<A> {
    entries: Vec<Entry<A>>,
    /// Entry indexes, sorted by member name.
    by_name: Vec<u32>,
    /// The slots in `entries` that removed members have vacated, available for reuse.
    free: Vec<u32>,
    active_count: usize,
    suspect_count: usize,
    /// The wrapping sum of the digests of all active members.
    digest: u64,
}

/// The local state of one member. Kept small, because every node has one per member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Entry<A> {
    pub(super) member: Arc<Member<A>>,
    pub(super) incarnation: u32,
    state: MemberState,
    pub(super) suspicion: Option<Box<Suspicion>>,
    pub(super) phi_accrual: PhiAccrual,
    /// The hash of the name, which places the member among its neighbors.
    pub(super) ring_position: u64,
}

/// The table index of the local member.
pub(super) const LOCAL_INDEX: u32 = 0;

impl<A> Entry<A> {
    pub(super) const fn state(&self) -> MemberState {
        self.state
    }

    /// Creates the entry of an alive member with no history.
    fn new(member: Arc<Member<A>>, incarnation: u32, phi_accrual: PhiAccrual) -> Self {
        Self {
            ring_position: SipHasher13::new().hash(member.id.name.as_str().as_bytes()),
            member,
            incarnation,
            state: MemberState::Alive,
            suspicion: None,
            phi_accrual,
        }
    }

    /// Returns `Alive` for an active member, even if it is suspected, and otherwise `Down` or
    /// `Left`.
    pub(super) fn identity_update(&self) -> Update<A> {
        if self.state.is_active() {
            Update::Alive(self.incarnation, Arc::clone(&self.member))
        } else {
            self.to_update()
        }
    }

    /// Returns whether the member is active, and no probe of it is known to have failed. While a
    /// partition heals, the other side's verdicts make suspects of members that nobody has missed.
    pub(super) fn is_unaccused(&self) -> bool {
        let suspicion = self.suspicion.as_ref();
        self.state().is_active()
            && suspicion.is_none_or(|suspicion| suspicion.accusers().is_empty())
    }

    /// Returns the update that describes the member's current state.
    pub(super) fn to_update(&self) -> Update<A> {
        let incarnation = self.incarnation;
        let id = &self.member.id;
        match (self.state, &self.suspicion) {
            (MemberState::Suspect, Some(suspicion)) => {
                Update::Suspect(incarnation, id.clone(), suspicion.accusers().to_vec())
            }
            (MemberState::Down, _) => Update::Down(incarnation, id.clone()),
            (MemberState::Left, _) => Update::Left(id.clone()),
            (MemberState::Alive | MemberState::Suspect, _) => self.identity_update(),
        }
    }

    /// Returns the entry's contribution to a digest. Equal entries give equal values on every
    /// platform and compiler version.
    fn digest(&self) -> u64 {
        if !self.state.is_active() {
            return 0;
        }

        let id = &self.member.id;
        let mut hasher = SipHasher13::new();
        hasher.write(id.name.as_str().as_bytes());

        for word in [
            id.generation.number(),
            id.generation.nonce(),
            self.incarnation.into(),
            // Included so that anti-entropy spreads a suspicion that gossip lost. Otherwise it
            // would never be refuted.
            u64::from(self.state == MemberState::Suspect),
        ] {
            hasher.write(&word.to_le_bytes());
        }

        hasher.finish()
    }
}

impl<A> MemberTable<A> {
    pub(super) fn new(local_member: Member<A>) -> Self {
        let mut table = Self {
            entries: Vec::new(),
            by_name: Vec::new(),
            free: Vec::new(),
            active_count: 0,
            suspect_count: 0,
            digest: 0,
        };

        let phi_accrual = PhiAccrual::new(Duration::ZERO, Duration::ZERO);
        table.add(Arc::new(local_member), 0, phi_accrual);
        table
    }

    pub(super) fn get(&self, index: u32) -> &Entry<A> {
        &self.entries[index as usize]
    }

    pub(super) fn local(&self) -> &Entry<A> {
        self.get(LOCAL_INDEX)
    }

    /// Returns the number of alive or suspected members, including the local one.
    pub(super) const fn active_count(&self) -> usize {
        self.active_count
    }

    pub(super) const fn suspect_count(&self) -> usize {
        self.suspect_count
    }

    /// Returns the number of members that are not suspected, including the local one.
    pub(super) const fn alive_count(&self) -> usize {
        self.active_count - self.suspect_count
    }

    /// Returns the indexes of the alive and suspected members other than the local one.
    pub(super) fn active_peers(&self) -> impl Iterator<Item = u32> {
        (LOCAL_INDEX + 1..self.slot_count()).filter(|index| self.get(*index).state.is_active())
    }

    /// Returns the number of members, including tombstones.
    pub(super) const fn known_count(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the number of slots in the member table, including vacant ones.
    pub(super) fn slot_count(&self) -> u32 {
        self.entries.len() as u32
    }

    fn search(&self, name: &NodeName) -> Result<usize, usize> {
        let name_of = |index: &u32| &self.entries[*index as usize].member.id.name;
        self.by_name
            .binary_search_by(|index| name_of(index).cmp(name))
    }

    pub(super) fn find(&self, name: &NodeName) -> Option<u32> {
        self.search(name)
            .ok()
            .map(|position| self.by_name[position])
    }

    /// Returns the index of `id`, if that generation is alive or suspected.
    pub(super) fn find_active(&self, id: &MemberId) -> Option<u32> {
        let index = self.find_process(id)?;
        (self.get(index).member.id == *id).then_some(index)
    }

    /// Returns the index of the process of `id`, if it is alive or suspected in any generation.
    pub(super) fn find_process(&self, id: &MemberId) -> Option<u32> {
        self.find(&id.name).filter(|index| {
            let entry = self.get(*index);
            entry.state.is_active() && entry.member.id.is_same_process(id)
        })
    }

    /// Returns whether a member or a tombstone has `address`. Scans the whole table.
    pub(super) fn has_address(&self, address: &A) -> bool
    where
        A: Eq,
    {
        self.iter().any(|entry| entry.member.address == *address)
    }

    /// Adds a member whose name is not in the table yet, and returns its index.
    pub(super) fn add(
        &mut self,
        member: Arc<Member<A>>,
        incarnation: u32,
        phi_accrual: PhiAccrual,
    ) -> u32 {
        let Err(position) = self.search(&member.id.name) else {
            unreachable!("member names in the table are unique");
        };

        let entry = Entry::new(member, incarnation, phi_accrual);
        self.active_count += 1;
        self.digest = self.digest.wrapping_add(entry.digest());

        let index = match self.free.pop() {
            Some(index) => {
                self.entries[index as usize] = entry;
                index
            }
            None => {
                self.entries.push(entry);
                self.slot_count() - 1
            }
        };

        self.by_name.insert(position, index);
        index
    }

    /// Replaces the member at `index` with `member`: the same node after a restart or rejoin.
    pub(super) fn replace(
        &mut self,
        index: u32,
        member: Arc<Member<A>>,
        incarnation: u32,
        phi_accrual: PhiAccrual,
    ) {
        assert_eq!(self.get(index).member.id.name, member.id.name);
        self.modify(index, |entry| {
            *entry = Entry::new(member, incarnation, phi_accrual)
        });
    }

    /// Applies `f` to the entry at `index`, keeping the counts and the digest up to date.
    pub(super) fn modify<R>(&mut self, index: u32, f: impl FnOnce(&mut Entry<A>) -> R) -> R {
        self.subtract_from_totals(index);
        let result = f(&mut self.entries[index as usize]);
        self.add_to_totals(index);
        result
    }

    /// Sets the member's state, and clears its suspicion unless the state is `Suspect`.
    pub(super) fn set_state(&mut self, index: u32, state: MemberState) {
        self.modify(index, |entry| {
            entry.state = state;
            if state != MemberState::Suspect {
                entry.suspicion = None;
            }
        });
    }

    fn add_to_totals(&mut self, index: u32) {
        let entry = &self.entries[index as usize];
        self.digest = self.digest.wrapping_add(entry.digest());
        if entry.state.is_active() {
            self.active_count += 1;
        }
        if entry.state == MemberState::Suspect {
            self.suspect_count += 1;
        }
    }

    fn subtract_from_totals(&mut self, index: u32) {
        let entry = &self.entries[index as usize];
        self.digest = self.digest.wrapping_sub(entry.digest());
        if entry.state.is_active() {
            self.active_count -= 1;
        }
        if entry.state == MemberState::Suspect {
            self.suspect_count -= 1;
        }
    }

    /// Returns the member entry at `index`, for changes that do not affect the table's cached
    /// member counts or digest, such as arrival times.
    pub(super) fn get_mut(&mut self, index: u32) -> &mut Entry<A> {
        &mut self.entries[index as usize]
    }

    /// Removes the tombstone at `index`.
    pub(super) fn remove(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        assert!(!entry.state.is_active(), "only tombstones may be removed");

        entry.state = MemberState::Left;
        if let Ok(position) = self.search(&self.get(index).member.id.name.clone()) {
            self.by_name.remove(position);
            self.free.push(index);
        }
    }

    /// Returns all entries in name order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry<A>> {
        self.slice(0..self.by_name.len())
    }

    /// Returns the member entries at positions `span` of the table when it is sorted by name.
    pub(super) fn slice(&self, span: Range<usize>) -> impl Iterator<Item = &Entry<A>> {
        self.by_name[span]
            .iter()
            .map(|index| &self.entries[*index as usize])
    }

    /// Returns the position in name order that `name` has or would have, or the end for `None`.
    pub(super) fn position(&self, name: Option<&NodeName>) -> usize {
        name.map_or(self.by_name.len(), |name| {
            self.search(name).unwrap_or_else(|position| position)
        })
    }

    /// Returns the digest of all active members.
    pub(super) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the digest of the active members at the positions `span` in name order.
    pub(super) fn range_digest(&self, span: Range<usize>) -> u64 {
        self.slice(span)
            .fold(0, |digest, entry| digest.wrapping_add(entry.digest()))
    }
}

#[cfg(test)]
impl<A> MemberTable<A> {
    /// Checks the cached counts, the digest and the indexes against the entries.
    pub(super) fn check_invariants(&self) {
        let active = self.iter().filter(|entry| entry.state.is_active()).count();
        let is_suspect = |entry: &&Entry<A>| entry.state == MemberState::Suspect;
        assert_eq!(self.active_count, active);
        assert_eq!(self.suspect_count, self.iter().filter(is_suspect).count());
        assert_eq!(self.digest, self.range_digest(0..self.by_name.len()));
        assert_eq!(self.entries.len(), self.by_name.len() + self.free.len());
        assert!(self.iter().is_sorted_by_key(|entry| &entry.member.id.name));

        for entry in self.iter() {
            assert_eq!(
                entry.suspicion.is_some(),
                entry.state == MemberState::Suspect
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::mem::size_of;

    use super::*;

    #[test]
    fn per_member_overhead_is_at_most_64_bytes() {
        let index_size = size_of::<u32>();
        assert!(size_of::<Entry<String>>() + index_size <= 64);
    }
}
