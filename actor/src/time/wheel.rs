//! A hierarchical timing wheel with constant-time insert and cancel (Varghese and Lauck, 1987).

/// The number of slots per level. One slot spans as many ticks as the entire level below it.
const SLOTS: usize = 64;
/// The number of levels. Six levels of 64 slots cover 2^36 ticks. Later deadlines are stored in the
/// last level and reinserted when their slot is reached.
const LEVELS: usize = 6;
const SLOT_BITS: u32 = 6;
const WHEEL_SPAN: u64 = 1 << (SLOT_BITS * LEVELS as u32);
const NIL: u32 = u32::MAX;
/// The index of the free list, which follows the lists of the slots.
const FREE_LIST: usize = SLOTS * LEVELS;
/// The capacity, in entries, that is always retained. Excess capacity is freed after a burst.
const MIN_RETAINED_CAPACITY: usize = 1_024;

/// A handle to an entry of a [`Wheel`]. A stale key never matches another entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WheelKey {
    index: u32,
    generation: u32,
}

#[derive(Debug)]
struct Entry<T> {
    deadline: u64,
    item: Option<T>,
    generation: u32,
    /// The list that contains the entry: level × 64 + slot, or `FREE_LIST`.
    list: u16,
    previous: u32,
    next: u32,
}

/// The indices of the first and the last entry of a linked list.
#[derive(Debug, Clone, Copy)]
struct List {
    head: u32,
    tail: u32,
}

impl List {
    const EMPTY: Self = Self {
        head: NIL,
        tail: NIL,
    };
}

/// A slot that has entries, and the tick at which the wheel reaches it.
struct OccupiedSlot {
    level: usize,
    slot: usize,
    at: u64,
}

/// A set of entries ordered by their deadlines, in ticks. It reads no clock: the caller passes the
/// current time to `advance`.
#[derive(Debug)]
pub(crate) struct Wheel<T> {
    now: u64,
    /// The storage for all entries. The last element is never on the free list.
    entries: Vec<Entry<T>>,
    /// The generation of the next entry to be inserted.
    next_generation: u32,
    /// One linked list per wheel slot, and the free list.
    lists: Box<[List]>,
    /// A bitmap of the non-empty lists of each level. The last element is for the free list.
    occupied: [u64; LEVELS + 1],
    len: usize,
}

impl<T> Wheel<T> {
    pub(crate) fn new() -> Self {
        Self {
            now: 0,
            entries: Vec::new(),
            next_generation: 0,
            lists: vec![List::EMPTY; FREE_LIST + 1].into_boxed_slice(),
            occupied: [0; LEVELS + 1],
            len: 0,
        }
    }

    /// Adds an entry. A deadline that has already passed is moved to the next tick.
    pub(crate) fn insert(&mut self, deadline: u64, item: T) -> WheelKey {
        let deadline = deadline.max(self.now + 1);
        let generation = self.next_generation;
        self.next_generation = generation.wrapping_add(1);

        let entry = Entry {
            deadline,
            item: Some(item),
            generation,
            list: 0,
            previous: NIL,
            next: NIL,
        };

        let free = self.lists[FREE_LIST].head;
        let index = if free == NIL {
            assert!(
                self.entries.len() < NIL as usize,
                "a wheel holds fewer than 2^32 timers"
            );

            self.entries.push(entry);
            (self.entries.len() - 1) as u32
        } else {
            self.unlink(free);
            self.entries[free as usize] = entry;
            free
        };

        self.link(index);
        self.len += 1;
        WheelKey { index, generation }
    }

    /// Removes an entry. Returns `None` if it has already fired or been canceled.
    pub(crate) fn cancel(&mut self, key: WheelKey) -> Option<T> {
        let entry = self.entries.get(key.index as usize)?;
        if entry.generation != key.generation || entry.item.is_none() {
            return None;
        }

        self.unlink(key.index);
        self.release(key.index)
    }

    /// Returns the next tick at which `advance` has entries to fire or to reinsert.
    pub(crate) fn next_tick(&self) -> Option<u64> {
        self.next_slot().map(|next| next.at)
    }

    /// Advances the wheel to `now`, and appends the expired items to `due` in deadline order.
    pub(crate) fn advance(&mut self, now: u64, due: &mut Vec<T>) {
        while let Some(OccupiedSlot { level, slot, at }) = self.next_slot()
            && at <= now
        {
            self.now = at;
            self.process_slot(level, slot, due);
        }

        self.now = self.now.max(now);
    }

    /// Returns the number of pending entries.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn process_slot(&mut self, level: usize, slot: usize, due: &mut Vec<T>) {
        let list = level * SLOTS + slot;
        let mut index = std::mem::replace(&mut self.lists[list], List::EMPTY).head;
        self.occupied[level] &= !(1 << slot);

        while index != NIL {
            let next = self.entries[index as usize].next;
            if self.entries[index as usize].deadline <= self.now {
                due.extend(self.release(index));
            } else {
                self.link(index);
            }
            index = next;
        }
    }

    /// Returns the next occupied slot. Lower levels always expire before higher ones.
    fn next_slot(&self) -> Option<OccupiedSlot> {
        (0..LEVELS).find_map(|level| {
            if self.occupied[level] == 0 {
                return None;
            }

            let shift = SLOT_BITS * level as u32;
            let current_slot = (self.now >> shift) as u32 % SLOTS as u32;
            let distance = self.occupied[level]
                .rotate_right(current_slot)
                .trailing_zeros();
            let slot = (current_slot + distance) as usize % SLOTS;

            let rotation_start = self.now & !((1u64 << (shift + SLOT_BITS)) - 1);
            let mut at = rotation_start + ((slot as u64) << shift);
            if at <= self.now {
                // Only the last level can hold entries for its next rotation.
                at += 1u64 << (shift + SLOT_BITS);
            }

            Some(OccupiedSlot { level, slot, at })
        })
    }

    fn link(&mut self, index: u32) {
        let deadline = self.entries[index as usize].deadline;
        // Clamp a deadline that is beyond the wheel's span. The entry is reinserted later.
        let clamped = deadline.min(self.now + WHEEL_SPAN - WHEEL_SPAN / SLOTS as u64);

        // The highest bit in which the deadline differs from the current tick selects the level.
        let differing = (self.now ^ clamped) | (SLOTS as u64 - 1);
        let level = (((63 - differing.leading_zeros()) / SLOT_BITS) as usize).min(LEVELS - 1);
        let slot = (clamped >> (SLOT_BITS * level as u32)) as usize % SLOTS;
        self.append(index, level * SLOTS + slot);
    }

    fn append(&mut self, index: u32, list: usize) {
        let tail = self.lists[list].tail;
        let entry = &mut self.entries[index as usize];
        entry.list = list as u16;
        entry.previous = tail;
        entry.next = NIL;

        if tail == NIL {
            self.lists[list].head = index;
        } else {
            self.entries[tail as usize].next = index;
        }
        self.lists[list].tail = index;

        self.occupied[list / SLOTS] |= 1 << (list % SLOTS);
    }

    fn unlink(&mut self, index: u32) {
        let Entry {
            list,
            previous,
            next,
            ..
        } = self.entries[index as usize];

        let list = list as usize;
        if previous == NIL {
            self.lists[list].head = next;
        } else {
            self.entries[previous as usize].next = next;
        }

        if next == NIL {
            self.lists[list].tail = previous;
        } else {
            self.entries[next as usize].previous = previous;
        }

        if self.lists[list].head == NIL {
            self.occupied[list / SLOTS] &= !(1 << (list % SLOTS));
        }
    }

    fn release(&mut self, index: u32) -> Option<T> {
        let item = self.entries[index as usize].item.take();
        self.append(index, FREE_LIST);
        self.len -= 1;

        while self.entries.last().is_some_and(|last| last.item.is_none()) {
            self.unlink((self.entries.len() - 1) as u32);
            self.entries.pop();
        }

        let used = self.entries.len();
        let capacity = self.entries.capacity();
        if capacity > MIN_RETAINED_CAPACITY && used < capacity / 4 {
            self.entries.shrink_to(MIN_RETAINED_CAPACITY.max(used * 2));
        }

        item
    }
}

#[cfg(test)]
mod tests {
    use greenroom_support::effort;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn fires_at_the_deadline_and_not_before() {
        let mut wheel = Wheel::new();
        let mut due = Vec::new();
        wheel.insert(10, "ten");
        wheel.advance(9, &mut due);
        assert!(due.is_empty());

        wheel.advance(10, &mut due);
        assert_eq!(due, ["ten"]);
    }

    #[test]
    fn deadline_beyond_the_wheel_span_fires_on_time() {
        let mut wheel = Wheel::new();
        let mut due = Vec::new();
        wheel.insert(WHEEL_SPAN * 3 + 7, ());
        wheel.advance(WHEEL_SPAN * 3 + 6, &mut due);
        assert!(due.is_empty());

        wheel.advance(WHEEL_SPAN * 3 + 7, &mut due);
        assert_eq!(due.len(), 1);
    }

    #[test]
    fn stale_key_cancels_nothing() {
        let mut wheel = Wheel::new();
        let first = wheel.insert(5, 1);
        assert_eq!(wheel.cancel(first), Some(1));

        wheel.insert(5, 2);
        assert_eq!(wheel.cancel(first), None);
        assert_eq!(wheel.len(), 1);
    }

    #[test]
    fn burst_memory_is_released_while_other_timers_remain() {
        let mut wheel = Wheel::new();
        let mut due = Vec::new();
        let burst: Vec<_> = (0..100_000).map(|_| wheel.insert(5_000, "ask")).collect();
        wheel.insert(10, "tick");

        for key in burst {
            wheel.cancel(key);
        }

        for now in 1..=2 {
            wheel.advance(now * 10, &mut due);
            assert_eq!(due.pop(), Some("tick"));
            wheel.insert(now * 10 + 10, "tick");
        }

        assert!(wheel.entries.capacity() <= 2 * MIN_RETAINED_CAPACITY);
    }

    #[derive(Debug, Clone)]
    enum Op {
        Insert(u64),
        Cancel(usize),
        Advance(u64),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            3 => prop_oneof![0..200u64, 0..100_000u64, 0..(WHEEL_SPAN * 2)].prop_map(Op::Insert),
            1 => (0..64usize).prop_map(Op::Cancel),
            2 => prop_oneof![0..100u64, 0..10_000u64, 0..WHEEL_SPAN].prop_map(Op::Advance),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

        #[test]
        fn wheel_matches_sorted_list_model(ops in proptest::collection::vec(op(), 1..200)) {
            let mut wheel = Wheel::new();
            let mut model: Vec<(u64, usize)> = Vec::new();
            let mut keys = Vec::new();
            let mut now = 0;
            for (number, op) in ops.into_iter().enumerate() {
                match op {
                    Op::Insert(delay) => {
                        keys.push((number, wheel.insert(now + delay, number)));
                        model.push(((now + delay).max(now + 1), number));
                    }
                    Op::Cancel(pick) if !keys.is_empty() => {
                        let (number, key) = keys[pick % keys.len()];
                        let expected = model.iter().position(|entry| entry.1 == number);
                        let removed = expected.map(|at| model.remove(at).1);
                        prop_assert_eq!(wheel.cancel(key), removed);
                    }
                    Op::Cancel(_) => {}
                    Op::Advance(ticks) => {
                        now += ticks;
                        let mut due = Vec::new();
                        wheel.advance(now, &mut due);
                        let deadline = |n: &usize| model.iter().find(|e| e.1 == *n).map(|e| e.0);
                        let at: Vec<_> = due.iter().map(deadline).collect();
                        prop_assert!(at.is_sorted(), "out of order: {:?}", at);
                        due.sort_unstable();
                        let mut expected: Vec<_> =
                            model.iter().filter(|e| e.0 <= now).map(|e| e.1).collect();
                        expected.sort_unstable();
                        prop_assert_eq!(due, expected);
                        model.retain(|e| e.0 > now);
                    }
                }
                prop_assert_eq!(wheel.len(), model.len());
                let first = model.iter().map(|e| e.0).min();
                prop_assert!(wheel.next_tick() <= first, "`next_tick` skips a deadline");
                prop_assert_eq!(wheel.next_tick().is_some(), first.is_some());
            }
        }
    }
}
