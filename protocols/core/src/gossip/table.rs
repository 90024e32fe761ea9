//! [`Table`]: all members that a node knows.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::NodeName;
use siphasher::sip::SipHasher13;

use super::dedup::DedupWindow;
use super::member::{Member, MemberState};
use super::message::Update;
use super::phi_accrual::PhiAccrual;
use super::suspicion::Suspicion;

/// All members that a node knows, each in a place that stays the same; itself in the first.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct MemberTable<A> {
    entries: Vec<Entry<A>>,
    /// The places in the order of the names.
    by_name: Vec<u32>,
    /// Places of members that are forgotten.
    free: Vec<u32>,
    active_count: usize,
    suspect_count: usize,
    /// The sum of all members that are there.
    digest: u64,
}

/// What is known of a member. There is one for each member in each node, so it is small.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Entry<A> {
    pub(super) member: Arc<Member<A>>,
    pub(super) incarnation: u32,
    state: MemberState,
    pub(super) suspicion: Option<Box<Suspicion>>,
    pub(super) phi_accrual: PhiAccrual,
    /// Few members want anything heard.
    pub(super) dedup: Option<Box<DedupWindow>>,
}

/// The place of the node itself.
pub(super) const LOCAL_INDEX: u32 = 0;

impl<A> Entry<A> {
    pub(super) const fn state(&self) -> MemberState {
        self.state
    }

    /// Nothing is known of it yet but who it is.
    fn new(member: Arc<Member<A>>, incarnation: u32, phi_accrual: PhiAccrual) -> Self {
        Self {
            member,
            incarnation,
            state: MemberState::Alive,
            suspicion: None,
            phi_accrual,
            dedup: None,
        }
    }

    /// Who it is, unless it is gone.
    pub(super) fn identity_update(&self) -> Update<A> {
        match self.state.is_active() {
            true => Update::Alive(self.incarnation, Arc::clone(&self.member)),
            false => self.to_update(),
        }
    }

    /// What others are told of it.
    pub(super) fn to_update(&self) -> Update<A> {
        let (incarnation, id) = (self.incarnation, &self.member.id);
        match (self.state, &self.suspicion) {
            (MemberState::Suspect, Some(suspicion)) => {
                Update::Suspect(incarnation, id.clone(), suspicion.accusers().to_vec())
            }
            (MemberState::Down, _) => Update::Down(incarnation, id.clone()),
            (MemberState::Left, _) => Update::Left(id.clone()),
            (MemberState::Alive | MemberState::Suspect, _) => self.identity_update(),
        }
    }

    /// What it adds to a sum: the same at every node that knows the same of it, whatever the
    /// machine and the version of the compiler.
    fn digest(&self) -> u64 {
        if !self.state.is_active() {
            return 0;
        }
        let (id, mut hasher) = (&self.member.id, SipHasher13::new());
        hasher.write(id.name.as_str().as_bytes());
        for word in [
            id.generation.number(),
            id.generation.nonce(),
            self.incarnation.into(),
            // A suspicion that reached nobody would never be contradicted.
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
        table.add(
            Arc::new(local_member),
            0,
            PhiAccrual::new(Duration::ZERO, Duration::ZERO),
        );
        table
    }

    pub(super) fn get(&self, index: u32) -> &Entry<A> {
        &self.entries[index as usize]
    }

    pub(super) fn local(&self) -> &Entry<A> {
        self.get(LOCAL_INDEX)
    }

    /// How many are there, with the node itself.
    pub(super) const fn active_count(&self) -> usize {
        self.active_count
    }

    /// How many of them are suspected.
    pub(super) const fn suspect_count(&self) -> usize {
        self.suspect_count
    }

    /// How many are known, with those that are gone.
    pub(super) const fn known_count(&self) -> usize {
        self.by_name.len()
    }

    /// One more than the last place.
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

    /// Adds a member whose name is new.
    pub(super) fn add(
        &mut self,
        member: Arc<Member<A>>,
        incarnation: u32,
        phi_accrual: PhiAccrual,
    ) -> u32 {
        let Err(position) = self.search(&member.id.name) else {
            unreachable!("two members of one name");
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

    /// Notes that a node is there in another life, of which nothing is known yet.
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

    /// Changes what is known of a member, and keeps all counts.
    pub(super) fn modify<R>(&mut self, index: u32, f: impl FnOnce(&mut Entry<A>) -> R) -> R {
        self.adjust_totals(index, false);
        let result = f(&mut self.entries[index as usize]);
        self.adjust_totals(index, true);
        result
    }

    /// Notes that a member is there, down, or gone.
    pub(super) fn set_state(&mut self, index: u32, state: MemberState) {
        self.modify(index, |entry| {
            entry.state = state;
            if state != MemberState::Suspect {
                entry.suspicion = None;
            }
        });
    }

    fn adjust_totals(&mut self, index: u32, is_added: bool) {
        let entry = &self.entries[index as usize];
        let (active, suspect) = (entry.state.is_active(), entry.state == MemberState::Suspect);
        let (active, suspect, digest) = (usize::from(active), usize::from(suspect), entry.digest());
        if is_added {
            (self.active_count, self.suspect_count) =
                (self.active_count + active, self.suspect_count + suspect);
            self.digest = self.digest.wrapping_add(digest);
        } else {
            (self.active_count, self.suspect_count) =
                (self.active_count - active, self.suspect_count - suspect);
            self.digest = self.digest.wrapping_sub(digest);
        }
    }

    /// Notes something that changes no count: when it was heard from, and what.
    pub(super) fn get_mut(&mut self, index: u32) -> &mut Entry<A> {
        &mut self.entries[index as usize]
    }

    /// Forgets a member that is gone.
    pub(super) fn remove(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        assert!(!entry.state.is_active(), "who is there is not forgotten");
        entry.state = MemberState::Left;
        if let Ok(position) = self.search(&self.get(index).member.id.name.clone()) {
            self.by_name.remove(position);
            self.free.push(index);
        }
    }

    /// All in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry<A>> {
        self.slice(0..self.by_name.len())
    }

    /// Those from one place in the order to another.
    pub(super) fn slice(&self, span: Range<usize>) -> impl Iterator<Item = &Entry<A>> {
        let indexes = self.by_name[span].iter();
        indexes.map(|index| &self.entries[*index as usize])
    }

    /// The place in the order where a name is, or would be; the end for none.
    pub(super) fn position(&self, name: Option<&NodeName>) -> usize {
        name.map_or(self.by_name.len(), |name| {
            self.search(name).unwrap_or_else(|position| position)
        })
    }

    /// The sum of all that are there.
    pub(super) const fn digest(&self) -> u64 {
        self.digest
    }

    /// The sum of those that are there, in a part of the order.
    pub(super) fn range_digest(&self, span: Range<usize>) -> u64 {
        self.slice(span)
            .fold(0, |digest, entry| digest.wrapping_add(entry.digest()))
    }
}

#[cfg(test)]
impl<A> MemberTable<A> {
    /// Counts all anew.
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
        // Its place in the order of names, and in that of probes.
        let index_size = 2 * size_of::<u32>();
        assert!(size_of::<Entry<String>>() + index_size <= 64);
    }
}
