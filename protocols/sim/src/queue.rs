//! [`Queue`]: what is to happen, in the order of time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::node::NodeId;

/// What is next.
#[derive(Debug)]
pub(crate) enum Next<T> {
    Event(T),
    Wake(NodeId),
}

/// What is to happen. At the same time, plans come before wakes, and each in the order in which
/// they were made.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    heap: BinaryHeap<Reverse<Entry>>,
    /// The plans, apart from the heap, which moves its entries about.
    events: Vec<Option<T>>,
    /// Which places among the plans are empty.
    free: Vec<u32>,
    last_seq: u64,
}

/// In the order of its fields, of which the first two decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    nanos: u64,
    seq: u64,
    /// Its place among the plans; of a wake, the node.
    index: u32,
}

/// What the numbers of wakes begin with.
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
            u32::try_from(self.events.len() - 1).expect("memory ends before 2^32 plans")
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

    /// What is next, if it is to happen by then, with its time and its number.
    pub(crate) fn pop(&mut self, until: Duration) -> Option<(Duration, u64, Next<T>)> {
        let Reverse(first) = self.heap.peek()?;
        if first.nanos > nanos(until) {
            return None;
        }
        let Reverse(Entry {
            nanos,
            seq: number,
            index,
        }) = self.heap.pop()?;
        let next = if number & WAKE_FLAG != 0 {
            Next::Wake(NodeId(index))
        } else {
            self.free.push(index);
            Next::Event(self.events[index as usize].take()?)
        };
        Some((Duration::from_nanos(nanos), number, next))
    }
}

/// Worlds end after 584 years.
fn nanos(at: Duration) -> u64 {
    u64::try_from(at.as_nanos()).unwrap_or(u64::MAX)
}
