//! [`Waiters`]: who waits for a place or has been granted one, in slots that are used again.
//!
//! Each class of priority is a list through the slots, oldest to newest, so that whoever gives up
//! leaves from the middle in one step. Slots are never given back: there are at most as many as
//! there were waiters at one time.

use std::time::Duration;

use super::config::{HIGHEST_PRIORITY, QueueOrder};

const PRIORITY_LEVELS: usize = HIGHEST_PRIORITY as usize + 1;

/// The claim of one waiter. It is not `Copy` and no slot holds two, so nobody is served twice.
#[must_use = "a ticket is polled or abandoned"]
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct Ticket {
    slot: Slot,
    /// Tells the claim from those that had the slot before and after it.
    id: u64,
}

impl Ticket {
    /// Where the waiter's waker belongs.
    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }
}

/// The place of a waiter among the waiters: small numbers, used again and again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot(pub(super) usize);

/// What became of a waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaiterStatus {
    /// It waits, until then.
    Queued(Duration),
    /// It has a place, and need only take it.
    Granted,
    /// A waiter of a higher class has taken its place in the queue.
    Displaced,
}

/// Slots, and the lists of those that are queued.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct WaitQueue {
    slots: Vec<Entry>,
    lists: [PriorityList; PRIORITY_LEVELS],
    free_head: Option<usize>,
    queued: usize,
    next_id: u64,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
struct Entry {
    /// The ticket that the slot belongs to, or belonged to last.
    id: u64,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Free { next: Option<usize> },
    Queued(Link),
    Granted,
}

/// A waiter in the list of its class.
#[derive(Debug, Clone, Copy)]
struct Link {
    level: usize,
    deadline: Duration,
    older: Option<usize>,
    newer: Option<usize>,
}

#[derive(Debug, Clone, Copy, Default)]
struct PriorityList {
    oldest: Option<usize>,
    newest: Option<usize>,
}

impl WaitQueue {
    pub(super) const fn new() -> Self {
        const EMPTY: PriorityList = PriorityList {
            oldest: None,
            newest: None,
        };
        Self {
            slots: Vec::new(),
            lists: [EMPTY; PRIORITY_LEVELS],
            free_head: None,
            queued: 0,
            next_id: 0,
        }
    }

    /// How many wait for a place. Those that have been granted one don't.
    pub(super) const fn queued(&self) -> usize {
        self.queued
    }

    /// Puts a waiter at the new end of its class.
    pub(super) fn push(&mut self, priority: u8, deadline: Duration) -> Ticket {
        let level = priority_level(priority);
        let older = self.lists[level].newest;
        let link = Link {
            level,
            deadline,
            older,
            newer: None,
        };
        let id = self.next_id;
        self.next_id += 1;
        let entry = Entry {
            id,
            state: State::Queued(link),
        };
        let index = if let Some(index) = self.free_head {
            let State::Free { next } = self.slots[index].state else {
                unreachable!("slot {index} is listed as free and is in use");
            };
            self.free_head = next;
            self.slots[index] = entry;
            index
        } else {
            self.slots.push(entry);
            self.slots.len() - 1
        };
        match older {
            Some(older) => self.link_mut(older).newer = Some(index),
            None => self.lists[level].oldest = Some(index),
        }
        self.lists[level].newest = Some(index);
        self.queued += 1;
        Ticket {
            slot: Slot(index),
            id,
        }
    }

    /// Grants a place to the next in turn: of the highest class that has waiters, the oldest or the
    /// newest. It keeps its slot until it takes the place or gives it up.
    pub(super) fn grant(&mut self, order: QueueOrder) -> Option<Slot> {
        let mut candidates = self.lists.iter().rev().map(|list| match order {
            QueueOrder::Fifo => list.oldest,
            QueueOrder::Lifo => list.newest,
        });
        let index = candidates.find_map(|end| end)?;
        self.unlink(index);
        self.slots[index].state = State::Granted;
        Some(Slot(index))
    }

    /// Whether a waiter of this priority could displace another.
    pub(super) fn can_displace(&self, priority: u8) -> bool {
        self.displacement_candidate()
            .is_some_and(|(level, _)| level < priority_level(priority))
    }

    /// Removes the newest waiter of the lowest class. Whether the one it makes room for is of a
    /// higher class, [`can_displace`](Self::can_displace) says.
    pub(super) fn displace(&mut self) -> Option<Slot> {
        let (_, index) = self.displacement_candidate()?;
        self.unlink(index);
        self.release(index);
        Some(Slot(index))
    }

    fn displacement_candidate(&self) -> Option<(usize, usize)> {
        let mut lists = self.lists.iter().enumerate();
        lists.find_map(|(level, list)| list.newest.map(|index| (level, index)))
    }

    /// What became of the holder of this ticket.
    pub(super) fn status(&self, ticket: &Ticket) -> WaiterStatus {
        let entry = &self.slots[ticket.slot.0];
        if entry.id != ticket.id {
            return WaiterStatus::Displaced;
        }
        match entry.state {
            State::Queued(link) => WaiterStatus::Queued(link.deadline),
            State::Granted => WaiterStatus::Granted,
            // Its slot was released by no ticket, so by displacement, and is not used again yet.
            State::Free { .. } => WaiterStatus::Displaced,
        }
    }

    /// Takes the ticket back and gives its slot free. Says what became of its holder.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a ticket that has been taken back is used up"
    )]
    pub(super) fn remove(&mut self, ticket: Ticket) -> WaiterStatus {
        let status = self.status(&ticket);
        match status {
            WaiterStatus::Queued(_) => {
                self.unlink(ticket.slot.0);
                self.release(ticket.slot.0);
            }
            WaiterStatus::Granted => self.release(ticket.slot.0),
            WaiterStatus::Displaced => {}
        }
        status
    }

    fn unlink(&mut self, index: usize) {
        let Link {
            level: class,
            older,
            newer,
            ..
        } = *self.link_mut(index);
        match older {
            Some(older) => self.link_mut(older).newer = newer,
            None => self.lists[class].oldest = newer,
        }
        match newer {
            Some(newer) => self.link_mut(newer).older = older,
            None => self.lists[class].newest = older,
        }
        self.queued -= 1;
        let list = self.lists[class];
        assert_eq!(
            list.oldest.is_none(),
            list.newest.is_none(),
            "class {class} has one end"
        );
    }

    fn release(&mut self, index: usize) {
        self.slots[index].state = State::Free {
            next: self.free_head,
        };
        self.free_head = Some(index);
    }

    fn link_mut(&mut self, index: usize) -> &mut Link {
        match &mut self.slots[index].state {
            State::Queued(link) => link,
            state => unreachable!("slot {index} is in a list and {state:?}"),
        }
    }
}

fn priority_level(priority: u8) -> usize {
    usize::from(priority.min(HIGHEST_PRIORITY))
}

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests {
    use super::*;

    impl WaitQueue {
        /// Slots there are, free ones among them.
        pub(in super::super) fn slot_count(&self) -> usize {
            self.slots.len()
        }

        /// Slots that belong to a waiter.
        pub(in super::super) fn slots_in_use(&self) -> usize {
            let free = |entry: &&Entry| matches!(entry.state, State::Free { .. });
            self.slots.len() - self.slots.iter().filter(free).count()
        }

        /// The order in which free slots will be used.
        pub(in super::super) fn free_list(&self) -> Vec<usize> {
            let next = |index: &usize| match self.slots[*index].state {
                State::Free { next } => next,
                State::Queued(_) | State::Granted => panic!("slot {index} is not free"),
            };
            std::iter::successors(self.free_head, next).collect()
        }
    }
}
