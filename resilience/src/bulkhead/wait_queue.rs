//! [`WaitQueue`]: a slab of waiters that are queued or have been granted a permit.
//!
//! Each priority level is a doubly linked list through the slots, from oldest to newest, so a
//! waiter can be removed from the middle in constant time. Slots are reused but never deallocated,
//! so their number is bounded by the peak number of waiters.

use std::time::Duration;

use super::config::{HIGHEST_PRIORITY, QueueOrder};

const PRIORITY_LEVELS: usize = HIGHEST_PRIORITY as usize + 1;

/// A handle to one waiter. It cannot be copied and a slot has one owner at a time, so a waiter is
/// served at most once.
#[must_use = "a ticket must be polled or canceled"]
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct Ticket {
    slot: Slot,
    /// A unique ID that distinguishes this waiter from other users of the same slot.
    id: u64,
}

impl Ticket {
    /// Returns the waiter's slot, which also indexes its waker.
    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }
}

/// The index of a waiter in the slab. Indices are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot(pub(super) usize);

/// The status of a waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaiterStatus {
    /// The waiter is queued until the given deadline.
    Queued(Duration),
    /// The waiter has been granted a permit but has not taken it yet.
    Granted,
    /// A higher-priority caller has displaced the waiter from the queue.
    Displaced,
}

/// The slab of waiters, with one linked list per priority level.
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
    /// The ID of the ticket that owns the slot or owned it last.
    id: u64,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Free { next: Option<usize> },
    Queued(Link),
    Granted,
}

/// A node in the linked list of one priority level.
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

    /// Returns the number of queued waiters, excluding those that have been granted a permit.
    pub(super) const fn queued(&self) -> usize {
        self.queued
    }

    /// Appends a waiter to the list for `priority`.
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
                unreachable!("slot {index} is on the free list but is in use");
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

    /// Grants a permit to the oldest (FIFO) or newest (LIFO) waiter of the highest non-empty
    /// priority level. The waiter keeps its slot until it takes the permit or is canceled.
    pub(super) fn grant(&mut self, order: QueueOrder) -> Option<Slot> {
        let index = self.lists.iter().rev().find_map(|list| match order {
            QueueOrder::Fifo => list.oldest,
            QueueOrder::Lifo => list.newest,
        })?;

        self.unlink(index);
        self.slots[index].state = State::Granted;
        Some(Slot(index))
    }

    /// Returns whether a queued waiter has a lower priority than `priority`.
    pub(super) fn can_displace(&self, priority: u8) -> bool {
        self.displacement_candidate()
            .is_some_and(|(level, _)| level < priority_level(priority))
    }

    /// Removes the newest waiter of the lowest priority level. Check
    /// [`can_displace`](Self::can_displace) first.
    pub(super) fn displace(&mut self) -> Option<Slot> {
        let (_, index) = self.displacement_candidate()?;
        self.unlink(index);
        self.release(index);
        Some(Slot(index))
    }

    /// Returns the priority level and the slot index of the newest waiter of the lowest level.
    fn displacement_candidate(&self) -> Option<(usize, usize)> {
        self.lists
            .iter()
            .enumerate()
            .find_map(|(level, list)| list.newest.map(|index| (level, index)))
    }

    /// Returns the status of the waiter that holds `ticket`.
    pub(super) fn status(&self, ticket: &Ticket) -> WaiterStatus {
        let entry = &self.slots[ticket.slot.0];
        if entry.id != ticket.id {
            return WaiterStatus::Displaced;
        }

        match entry.state {
            State::Queued(link) => WaiterStatus::Queued(link.deadline),
            State::Granted => WaiterStatus::Granted,
            // Only displacement frees a slot while its ticket still exists.
            State::Free { .. } => WaiterStatus::Displaced,
        }
    }

    /// Removes the waiter that holds `ticket`, frees its slot and returns its status.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the ticket prevents removing a waiter twice"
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
            level,
            older,
            newer,
            ..
        } = *self.link_mut(index);

        match older {
            Some(older) => self.link_mut(older).newer = newer,
            None => self.lists[level].oldest = newer,
        }

        match newer {
            Some(newer) => self.link_mut(newer).older = older,
            None => self.lists[level].newest = older,
        }

        self.queued -= 1;
        let list = self.lists[level];
        assert_eq!(
            list.oldest.is_none(),
            list.newest.is_none(),
            "the list for priority {level} must have both ends or neither"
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
            state => unreachable!("slot {index} is in a priority list but is {state:?}"),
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
        /// Returns the number of entries in the queue's slab of waiters, including free ones.
        pub(in super::super) fn slot_count(&self) -> usize {
            self.slots.len()
        }

        /// Returns the number of slots that belong to a waiter.
        pub(in super::super) fn slots_in_use(&self) -> usize {
            let free = |entry: &&Entry| matches!(entry.state, State::Free { .. });
            self.slots.len() - self.slots.iter().filter(free).count()
        }

        /// Returns the indices of the free entries in the queue's slab of waiters, in order of
        /// reuse.
        pub(in super::super) fn free_list(&self) -> Vec<usize> {
            let next = |index: &usize| match self.slots[*index].state {
                State::Free { next } => next,
                State::Queued(_) | State::Granted => {
                    panic!("wait queue slot {index} is on the free list but in use")
                }
            };
            std::iter::successors(self.free_head, next).collect()
        }
    }
}
