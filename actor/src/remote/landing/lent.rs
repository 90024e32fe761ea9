//! [`Lent`]: actors of this node that the other one may write to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

use super::after::After;
use super::inlet::Land;
use crate::refs::WatcherId;
use crate::remote::line::Line;
use crate::remote::messages::references::Which;
use crate::remote::wire::{Handle, Returned};

/// Actors of this node that the other one may write to: until they end, or it has no reference to
/// them any more.
pub(in crate::remote) struct Lent {
    /// A stream of its own, from which nobody is told anything else.
    keys: ChaCha12Rng,
    loans: BTreeMap<Handle, Loan>,
    /// So that one that is sent twice is one.
    handles: BTreeMap<Which, Handle>,
    /// The ways into mailboxes, by the actors that have these. Each is here until all that has come
    /// that way is there, also when its loan is over.
    ways: BTreeMap<(WatcherId, Handle), Arc<dyn Land>>,
    /// Those of which no reference is left, and some messages are not handled.
    returned: BTreeSet<Handle>,
}

/// An actor that was lent. References to it may be under way in both directions, so both sides
/// count them, and it is given back when nothing is left on the way.
pub(in crate::remote) struct Loan {
    /// Which actor it is, of whatever system; nobody asks that of the directory.
    id: Option<Which>,
    owner: WatcherId,
    /// Who is told of its end.
    watch: WatcherId,
    inlet: Arc<dyn Land>,
    /// How often it was written, less how often the other side has read and dropped it.
    out: i64,
    /// How often the other side has written it, less how often that was read here.
    home: i64,
}

impl Lent {
    pub(in crate::remote) fn new(seed: [u8; 32]) -> Self {
        Self {
            keys: ChaCha12Rng::from_seed(seed),
            loans: BTreeMap::new(),
            handles: BTreeMap::new(),
            ways: BTreeMap::new(),
            returned: BTreeSet::new(),
        }
    }

    /// The handle of an actor that is lent already, which is written once more.
    pub(in crate::remote) fn write_again(&mut self, id: &Which) -> Option<Handle> {
        let handle = *self.handles.get(id)?;
        self.loans.get_mut(&handle)?.out += 1;
        Some(handle)
    }

    /// Lends an actor, which is written for the first time.
    pub(in crate::remote) fn lend(
        &mut self,
        id: Which,
        [owner, watch]: [WatcherId; 2],
        number: u64,
        inlet: impl FnOnce(Handle) -> Arc<dyn Land>,
    ) -> Handle {
        let key = self.keys.next_u64();
        let handle = Handle { number, key };
        let inlet = inlet(handle);
        self.ways.insert((owner, handle), Arc::clone(&inlet));
        let loan = Loan {
            id: Some(id),
            owner,
            watch,
            inlet,
            out: 1,
            home: 0,
        };
        self.handles.insert(id, handle);
        self.loans.insert(handle, loan);
        handle
    }

    /// Lends the actor that is known without having been written.
    pub(in crate::remote) fn open(&mut self, id: WatcherId, inlet: Arc<dyn Land>) {
        let loan = Loan {
            id: None,
            owner: id,
            watch: id,
            inlet,
            out: 1,
            home: 0,
        };
        self.loans.insert(Handle::DIRECTORY, loan);
    }

    pub(in crate::remote) fn find(&self, handle: &Handle) -> Option<Arc<dyn Land>> {
        self.loans.get(handle).map(|loan| Arc::clone(&loan.inlet))
    }

    /// The ways to all actors.
    pub(in crate::remote) fn ways(&self) -> Vec<Arc<dyn Land>> {
        self.ways.values().cloned().collect()
    }

    /// All ways to an actor.
    pub(in crate::remote) fn ways_to(&self, owner: WatcherId) -> Vec<Arc<dyn Land>> {
        let ways = self.ways.range((owner, Handle::NOBODY)..);
        let ways = ways.take_while(|((of, _), _)| *of == owner);
        ways.map(|(_, inlet)| Arc::clone(inlet)).collect()
    }

    /// All that came by that way is in the mailbox.
    fn end_way(&mut self, owner: WatcherId, handle: Handle) -> Option<Arc<dyn Land>> {
        self.ways.remove(&(owner, handle))
    }

    /// Of which no reference is left. They are ended when all their messages are handled: one that
    /// is lent again before goes on in its places.
    pub(in crate::remote) const fn returned(&mut self) -> &mut BTreeSet<Handle> {
        &mut self.returned
    }

    /// A reference has come home.
    pub(in crate::remote) fn read(&mut self, handle: &Handle) {
        if let Some(loan) = self.loans.get_mut(handle) {
            // The other side can say any number.
            loan.home = loan.home.saturating_sub(1);
        }
    }

    /// The other side has no reference any more.
    pub(in crate::remote) fn take_back(&mut self, handle: &Handle, returned: Returned) {
        if let Some(loan) = self.loans.get_mut(handle) {
            loan.out = loan.out.saturating_sub_unsigned(returned.read);
            loan.home = loan.home.saturating_add(returned.written);
        }
    }

    /// A reference was written that nobody reads.
    pub(in crate::remote) fn unwrite(&mut self, handle: &Handle) {
        if let Some(loan) = self.loans.get_mut(handle) {
            loan.out = loan.out.saturating_sub(1);
        }
    }

    /// Whether a loan has no reference left on either side, or under way.
    pub(in crate::remote) fn is_over(&self, handle: &Handle) -> bool {
        let loan = self.loans.get(handle);
        loan.is_some_and(|loan| (loan.out, loan.home) == (0, 0))
    }

    /// Ends a loan if it is over.
    pub(in crate::remote) fn end_if_over(&mut self, handle: &Handle) -> Option<Loan> {
        if self.is_over(handle) {
            self.end(handle)
        } else {
            None
        }
    }

    /// Ends a loan, which is to be dropped after the lock.
    pub(in crate::remote) fn end(&mut self, handle: &Handle) -> Option<Loan> {
        let loan = self.loans.remove(handle)?;
        loan.id.and_then(|id| self.handles.remove(&id));
        Some(loan)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.loans.len()
    }

    /// Ends all of them, and hands out the ways there. Both are to be dropped after the lock.
    pub(in crate::remote) fn end_all(&mut self) -> (Vec<Loan>, Vec<Arc<dyn Land>>) {
        self.handles.clear();
        self.returned.clear();
        let loans = std::mem::take(&mut self.loans).into_values().collect();
        let ways = std::mem::take(&mut self.ways).into_values();
        (loans, ways.collect())
    }
}

impl Loan {
    /// Nobody there wants to know of its end any more.
    pub(in crate::remote) fn unwatch(&self) {
        self.inlet.unwatch(self.watch);
    }

    /// Forgets the way, once nothing is on it any more.
    pub(in crate::remote) fn end_way(&self, handle: Handle, line: &Arc<Line>) {
        let (owner, line) = (self.owner, Arc::downgrade(line));
        self.inlet.hold(&After::new(move || {
            let way = line
                .upgrade()
                .map(|line| line.lent.lock().end_way(owner, handle));
            drop(way);
        }));
    }
}
