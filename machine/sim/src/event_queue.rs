//! [`EventQueue`]: pending events and timer wakeups, ordered by time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::node::NodeId;

/// An item popped from the simulator's queue: an event, or the timer wakeup of a node.
#[derive(Debug)]
pub(crate) enum Next<T> {
    Event(T),
    Wake(NodeId),
}

/// A priority queue of simulator events and node timer wakeups, ordered by time. At the same
/// instant, events come before wakeups, and each kind is in FIFO order.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    heap: BinaryHeap<Reverse<Entry>>,
    /// A slab of events, stored outside the heap so that heap operations move only small entries.
    events: Vec<Option<T>>,
    /// Indices of the free slots in `events`.
    free: Vec<u32>,
    last_seq: u64,
}

/// A heap entry, ordered by `nanos` and then by the unique `seq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    nanos: u64,
    seq: u64,
    /// The event's slot in the queue's `events`, or the node ID if this entry is a timer wakeup.
    index: u32,
}

/// The bit of `seq` that marks a wakeup and sorts it after the events of the same instant.
const WAKE_FLAG: u64 = 1 << 63;

impl<T> EventQueue<T> {
    pub(crate) const fn new() -> Self {
        Self {
            heap: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            last_seq: 0,
        }
    }

    pub(crate) fn schedule(&mut self, at: Duration, event: T) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            u32::try_from(self.events.len() - 1).expect("fewer than 2^32 events are pending")
        });

        self.events[index as usize] = Some(event);
        self.push(at, 0, index);
    }

    pub(crate) fn schedule_wake(&mut self, at: Duration, node: NodeId) {
        self.push(at, WAKE_FLAG, node.0);
    }

    fn push(&mut self, at: Duration, flag: u64, index: u32) {
        self.last_seq += 1;
        self.heap.push(Reverse(Entry {
            nanos: nanos(at),
            seq: flag | self.last_seq,
            index,
        }));
    }

    /// Pops the next item that is due at or before `until`, with its time and sequence number.
    pub(crate) fn pop(&mut self, until: Duration) -> Option<(Duration, u64, Next<T>)> {
        let Reverse(first) = self.heap.peek()?;
        if first.nanos > nanos(until) {
            return None;
        }

        let Reverse(Entry { nanos, seq, index }) = self.heap.pop()?;
        let next = if seq & WAKE_FLAG != 0 {
            Next::Wake(NodeId(index))
        } else {
            self.free.push(index);
            Next::Event(self.events[index as usize].take()?)
        };

        Some((Duration::from_nanos(nanos), seq, next))
    }
}

/// Converts `at` to nanoseconds, saturating at about 584 years.
fn nanos(at: Duration) -> u64 {
    u64::try_from(at.as_nanos()).unwrap_or(u64::MAX)
}
