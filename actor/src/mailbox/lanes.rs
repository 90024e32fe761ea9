//! The queue for mailboxes that use priority lanes, a byte limit, coalescing or load shedding.
//!
//! # Design
//!
//! A mailbox that sheds load uses this queue even if it has a single lane, so the plain FIFO path
//! needs no timestamps or extra branch. Each lane has its own CoDel state, because the delay in one
//! lane says nothing about the delay in another.
//!
//! The byte limit is soft. A slot is reserved before its message is converted, so that an error can
//! return the caller's original message, and admission therefore cannot depend on the size.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use greenroom_resilience::Criticality;
use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::unstable::Codel;
use tokio::time::Instant;

use super::config::MessageAttrs;
use super::envelope::Envelope;
use crate::erased_key::Key;

struct Slot {
    criticality: Criticality,
    /// The time at which the message was queued. Zero unless shedding is enabled.
    enqueued_at: Duration,
    bytes: usize,
    key: Option<Key>,
}

/// One priority lane of a mailbox.
struct Lane {
    slots: VecDeque<Slot>,
    total_removed: u64,
    /// The total size of the lane's messages. Wider than `usize`, so that the sum cannot overflow.
    bytes: u128,
    weight: u32,
    /// The number of messages that the lane may still deliver in the current round.
    credit: u32,
    /// The position of the message with each coalescing key, counted from the first message that
    /// the lane ever held.
    keys: BTreeMap<Key, u64>,
    /// The lane's load shedding state (the CoDel algorithm), or `None` if shedding is disabled.
    codel: Option<Codel>,
}

/// A queue with weighted priority lanes. Accessed only under the mailbox's lock.
pub(super) struct Lanes<M> {
    pub(super) index: LaneIndex,
    /// The messages of each lane, in the same order as its slots in `index`.
    messages: Vec<VecDeque<Envelope<M>>>,
}

/// The bookkeeping of [`Lanes`]. It holds no messages, so it is compiled only once.
pub(super) struct LaneIndex {
    lanes: Vec<Lane>,
    max_bytes: usize,
    /// The moving average of recent message sizes, in bytes. A reserved slot counts as this size,
    /// because its message is not yet known.
    mean_message_size: usize,
    /// The load shedding state, or `None` if shedding is disabled.
    shedding: Option<Shedding>,
}

struct Shedding {
    origin: Instant,
    shed_count: u64,
}

impl<M> Lanes<M> {
    pub(super) fn new(
        weights: &[u32],
        max_bytes: usize,
        codel_config: Option<CodelConfig>,
    ) -> Box<Self> {
        let mut messages = Vec::with_capacity(weights.len());
        for _ in weights {
            messages.push(VecDeque::new());
        }

        let index = LaneIndex::new(weights, max_bytes, codel_config);
        Box::new(Self { index, messages })
    }

    pub(super) fn push(&mut self, envelope: Envelope<M>, attrs: MessageAttrs) {
        self.messages[attrs.lane].push_back(envelope);
        self.index.push(attrs);
    }

    /// Replaces the queued message that has the same lane and key, and returns it. If there is
    /// none, returns `envelope` in `Err`.
    pub(super) fn replace(
        &mut self,
        envelope: Envelope<M>,
        attrs: &MessageAttrs,
    ) -> Result<Envelope<M>, Envelope<M>> {
        match self.index.replace(attrs) {
            Some(position) => {
                let queued = &mut self.messages[attrs.lane][position];
                Ok(std::mem::replace(queued, envelope))
            }
            None => Err(envelope),
        }
    }

    /// Removes the next message in weighted round-robin order.
    pub(super) fn pop(&mut self) -> Option<Envelope<M>> {
        let lane = self.index.pop()?;
        self.pop_front(lane)
    }

    /// Removes the next message like `pop`, but returns it in `Err` if it must be shed.
    pub(super) fn pop_or_shed(&mut self) -> Option<Result<Envelope<M>, Envelope<M>>> {
        match self.index.pop_or_shed()? {
            Ok(lane) => self.pop_front(lane).map(Ok),
            Err(lane) => self.pop_front(lane).map(Err),
        }
    }

    /// Evicts the oldest lowest-priority message, as selected by [`LaneIndex::displace`].
    pub(super) fn displace(&mut self, lane: usize) -> Option<Envelope<M>> {
        let lane = self.index.displace(lane)?;
        self.pop_front(lane)
    }

    #[inline(never)]
    fn pop_front(&mut self, lane: usize) -> Option<Envelope<M>> {
        let messages = &mut self.messages[lane];
        let first = messages.pop_front();

        // Free the buffer, so that an idle actor holds no queue memory.
        if messages.is_empty() {
            *messages = VecDeque::new();
        }

        first
    }
}

impl LaneIndex {
    fn new(weights: &[u32], max_bytes: usize, codel_config: Option<CodelConfig>) -> Self {
        let new_lane = |weight: &u32| Lane {
            slots: VecDeque::new(),
            total_removed: 0,
            bytes: 0,
            weight: *weight,
            credit: *weight,
            keys: BTreeMap::new(),
            codel: codel_config.map(Codel::new),
        };

        Self {
            lanes: weights.iter().map(new_lane).collect(),
            max_bytes,
            mean_message_size: 0,
            shedding: codel_config.map(|_| Shedding {
                origin: Instant::now(),
                shed_count: 0,
            }),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.slots.len()).sum()
    }

    pub(super) fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// Returns whether the queued bytes plus the estimate for `reserved` slots are below the limit.
    pub(super) fn has_byte_capacity(&self, reserved: usize) -> bool {
        let reserved = reserved as u128 * self.mean_message_size as u128;
        self.bytes_above(self.lanes.len()) + reserved < self.max_bytes as u128
    }

    /// Returns the number of bytes queued in lanes with a higher priority than `lane`.
    fn bytes_above(&self, lane: usize) -> u128 {
        self.lanes[..lane].iter().map(|lane| lane.bytes).sum()
    }

    pub(super) fn utilization(&self) -> f64 {
        self.bytes_above(self.lanes.len()) as f64 / self.max_bytes as f64
    }

    pub(super) fn is_shedding_enabled(&self) -> bool {
        self.shedding.is_some()
    }

    pub(super) fn shed_count(&self) -> u64 {
        self.shedding
            .as_ref()
            .map_or(0, |shedding| shedding.shed_count)
    }

    /// Returns the time since the mailbox was created, or zero if shedding is disabled.
    fn now(&self) -> Duration {
        self.shedding
            .as_ref()
            .map_or(Duration::ZERO, |shedding| shedding.origin.elapsed())
    }

    /// Returns the number of messages that have ever been added to each lane.
    pub(super) fn total_enqueued(&self) -> Vec<u64> {
        self.lanes
            .iter()
            .map(|lane| lane.total_removed + lane.slots.len() as u64)
            .collect()
    }

    /// Returns the number of messages that have ever been removed from each lane.
    pub(super) fn total_removed(&self) -> Vec<u64> {
        self.lanes.iter().map(|lane| lane.total_removed).collect()
    }

    fn push(&mut self, attrs: MessageAttrs) {
        let enqueued_at = self.now();
        let lane = &mut self.lanes[attrs.lane];
        if let Some(key) = &attrs.key {
            let position = lane.total_removed + lane.slots.len() as u64;
            lane.keys.insert(key.clone(), position);
        }

        lane.bytes += attrs.bytes as u128;
        self.mean_message_size = match self.mean_message_size {
            0 => attrs.bytes,
            mean => mean - mean / 8 + attrs.bytes / 8,
        };

        lane.slots.push_back(Slot {
            criticality: attrs.criticality,
            enqueued_at,
            bytes: attrs.bytes,
            key: attrs.key,
        });
    }

    /// Coalesces a new message with the queued one that has the same lane and key: updates the
    /// recorded size and criticality, and returns the position in the lane. Returns `None` if there
    /// is no such message.
    fn replace(&mut self, attrs: &MessageAttrs) -> Option<usize> {
        let key = attrs.key.as_ref()?;
        let lane = &mut self.lanes[attrs.lane];
        let position = (lane.keys.get(key)? - lane.total_removed) as usize;

        let slot = &mut lane.slots[position];
        lane.bytes = lane.bytes - slot.bytes as u128 + attrs.bytes as u128;
        slot.bytes = attrs.bytes;

        // The new message inherits the old one's position and therefore its enqueue time.
        slot.criticality = attrs.criticality;
        Some(position)
    }

    /// Removes the entry of the next message in weighted round-robin order, and returns its lane.
    fn pop(&mut self) -> Option<usize> {
        let index = self.next_lane()?;
        self.pop_front(index)?;
        Some(index)
    }

    /// Removes the entry of the next message and returns its lane. The lane is returned in `Err` if
    /// the message was queued too long and load shedding must drop it.
    fn pop_or_shed(&mut self) -> Option<Result<usize, usize>> {
        let index = self.next_lane()?;
        let slot = self.pop_front(index)?;

        let now = self.now();
        let waited = now.saturating_sub(slot.enqueued_at);

        let admitted = match &mut self.lanes[index].codel {
            Some(codel) => codel.admit(waited, slot.criticality, now),
            None => true,
        };
        if admitted {
            return Some(Ok(index));
        }

        if let Some(shedding) = &mut self.shedding {
            shedding.shed_count += 1;
        }

        // Refund the credit: a shed message does not count against its lane's share.
        self.lanes[index].credit += 1;
        Some(Err(index))
    }

    /// Selects the first non-empty lane that has credit left, and charges it one credit. Starts a
    /// new round if there is none.
    fn next_lane(&mut self) -> Option<usize> {
        let next = |lanes: &[Lane]| {
            lanes
                .iter()
                .position(|lane| lane.credit > 0 && !lane.slots.is_empty())
        };

        let index = match next(&self.lanes) {
            Some(index) => index,
            None => {
                for lane in &mut self.lanes {
                    lane.credit = lane.weight;
                }
                next(&self.lanes)?
            }
        };

        self.lanes[index].credit -= 1;
        Some(index)
    }

    /// Frees capacity for a message in `lane` by removing the oldest slot of the lowest-priority
    /// non-empty lane, and returns that lane. Returns `None` if only higher-priority messages are
    /// queued, or if they alone reach the byte limit.
    fn displace(&mut self, lane: usize) -> Option<usize> {
        if self.bytes_above(lane) >= self.max_bytes as u128 {
            return None;
        }

        let lowest = self.lanes.iter().rposition(|lane| !lane.slots.is_empty())?;
        if lowest < lane {
            return None;
        }

        self.pop_front(lowest)?;
        Some(lowest)
    }

    fn pop_front(&mut self, index: usize) -> Option<Slot> {
        let lane = &mut self.lanes[index];
        let slot = lane.slots.pop_front()?;
        if let Some(key) = &slot.key {
            lane.keys.remove(key);
        }

        lane.total_removed += 1;
        lane.bytes -= slot.bytes as u128;

        if lane.slots.is_empty() {
            lane.slots = VecDeque::new();
        }

        Some(slot)
    }
}
