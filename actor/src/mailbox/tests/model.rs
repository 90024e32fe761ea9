//! A reference model of the mailbox, built on plain vectors.

use super::super::Overflow;
use super::super::admission::Gate;
use super::*;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) number: usize,
    pub(super) lane: usize,
    pub(super) key: Option<u64>,
    pub(super) bytes: usize,
}

#[derive(Debug, Clone)]
pub(super) struct ModelConfig {
    pub(super) capacity: usize,
    pub(super) overflow: Overflow,
    pub(super) lanes: usize,
    pub(super) coalesces: bool,
    pub(super) max_bytes: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Insider,
    Outsider,
}

/// A deliberately naive model of a mailbox's lanes, signals and reservations.
pub(super) struct Model {
    pub(super) config: ModelConfig,
    pub(super) lanes: Vec<Vec<Item>>,
    pub(super) credit: Vec<u32>,
    /// The number of each signal, with the numbers of the messages that are queued before it.
    pub(super) signals: Vec<(usize, Vec<usize>)>,
    /// The IDs of the reservations that hold a slot. The others are in `waiting`, in order.
    pub(super) granted: Vec<usize>,
    pub(super) waiting: Vec<usize>,
    pub(super) gate: Gate,
    pub(super) mean_message_size: usize,
}

/// The evicted messages, if any, and the reason for their eviction.
pub(super) type Eviction = Option<(Vec<Item>, EvictionReason)>;

pub(super) fn to_eviction(evicted: Option<Evicted<Item>>) -> Eviction {
    let Evicted {
        envelope,
        additional,
        reason,
    } = evicted?;
    let envelopes = std::iter::once(envelope).chain(additional);
    Some((envelopes.map(|envelope| envelope.message).collect(), reason))
}

impl Model {
    pub(super) fn new(config: ModelConfig) -> Self {
        let lanes = config.lanes;
        Self {
            config,
            lanes: vec![Vec::new(); lanes],
            credit: weights(lanes),
            signals: Vec::new(),
            granted: Vec::new(),
            waiting: Vec::new(),
            gate: Gate::Open,
            mean_message_size: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(Vec::len).sum()
    }

    pub(super) fn has_capacity(&self) -> bool {
        let reserved = self.granted.len() * self.mean_message_size;
        let bytes = self.bytes_above(self.lanes.len()) + reserved;
        self.config.max_bytes.is_none_or(|max| bytes < max)
            && self.len() + self.granted.len() < self.config.capacity
    }

    pub(super) fn bytes_above(&self, lanes: usize) -> usize {
        self.lanes[..lanes]
            .iter()
            .flatten()
            .map(|item| item.bytes)
            .sum()
    }

    pub(super) fn enqueue(&mut self, item: Item) {
        self.mean_message_size = match self.mean_message_size {
            0 => item.bytes,
            mean => mean - mean / 8 + item.bytes / 8,
        };
        self.lanes[item.lane].push(item);
    }

    pub(super) fn replace(&mut self, item: &Item) -> Option<Item> {
        let key = item.key.filter(|_| self.config.coalesces)?;
        let queued = self.lanes[item.lane]
            .iter_mut()
            .find(|existing| existing.key == Some(key))?;
        let number = queued.number;

        for (_, preceding) in &mut self.signals {
            preceding
                .iter_mut()
                .filter(|n| **n == number)
                .for_each(|n| *n = item.number);
        }

        Some(std::mem::replace(queued, item.clone()))
    }

    pub(super) fn on_removed(&mut self, item: &Item) {
        for (_, preceding) in &mut self.signals {
            preceding.retain(|number| *number != item.number);
        }
    }

    pub(super) fn displace(&mut self, lane: usize) -> Eviction {
        if self
            .config
            .max_bytes
            .is_some_and(|max| self.bytes_above(lane) >= max)
        {
            return None;
        }

        let mut displaced = Vec::new();
        while displaced.is_empty() || !self.has_capacity() {
            let lowest = self.lanes.iter().rposition(|lane| !lane.is_empty());
            let Some(lowest) = lowest.filter(|lowest| *lowest >= lane) else {
                break;
            };

            let oldest = self.lanes[lowest].remove(0);
            self.on_removed(&oldest);
            displaced.push(oldest);
        }

        (!displaced.is_empty()).then_some((displaced, EvictionReason::Displaced))
    }

    pub(super) fn start_draining(&mut self) {
        if self.gate == Gate::Open {
            self.gate = Gate::Draining;
        }
    }

    pub(super) fn close(&mut self) {
        self.gate = Gate::Closed;
        self.waiting.clear();
    }

    pub(super) fn refuses(&self, sender: Sender) -> bool {
        self.gate == Gate::Closed || (self.gate == Gate::Draining && sender == Sender::Outsider)
    }

    pub(super) fn push(
        &mut self,
        item: Item,
        sender: Sender,
    ) -> Result<Eviction, (Item, RefusalReason)> {
        if self.refuses(sender) {
            return Err((item, RefusalReason::Stopped));
        }

        if let Some(replaced) = self.replace(&item) {
            return Ok(Some((vec![replaced], EvictionReason::Coalesced)));
        }

        if self.has_capacity() {
            self.enqueue(item);
            return Ok(None);
        }

        match self.config.overflow {
            Overflow::Wait => Err((item, RefusalReason::Full { may_wait: true })),
            Overflow::Reject => Err((item, RefusalReason::Full { may_wait: false })),
            Overflow::DropNewest => Ok(Some((vec![item], EvictionReason::Overflow))),
            Overflow::DropOldest => match self.displace(item.lane) {
                None => Ok(Some((vec![item], EvictionReason::Overflow))),
                displaced => {
                    self.enqueue(item);
                    Ok(displaced)
                }
            },
        }
    }

    pub(super) fn reserve(
        &mut self,
        reservation_id: usize,
        sender: Sender,
    ) -> Poll<Result<(), RefusalReason>> {
        if self.refuses(sender) {
            return Poll::Ready(Err(RefusalReason::Stopped));
        }

        match self.config.overflow {
            Overflow::DropOldest => return Poll::Ready(Ok(())),
            _ if self.has_capacity() => self.granted.push(reservation_id),
            Overflow::Wait => {
                self.waiting.push(reservation_id);
                return Poll::Pending;
            }
            Overflow::Reject => return Poll::Ready(Err(RefusalReason::Full { may_wait: false })),
            Overflow::DropNewest => return Poll::Ready(Err(RefusalReason::Overflow)),
        }

        Poll::Ready(Ok(()))
    }

    pub(super) fn release(&mut self, reservation_id: usize) {
        self.granted.retain(|existing| *existing != reservation_id);
        self.waiting.retain(|existing| *existing != reservation_id);
    }

    pub(super) fn grant(&mut self) {
        while !self.waiting.is_empty() && self.has_capacity() {
            self.granted.push(self.waiting.remove(0));
        }
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        for _ in 0..2 {
            for lane in 0..self.lanes.len() {
                if self.credit[lane] > 0 && !self.lanes[lane].is_empty() {
                    self.credit[lane] -= 1;
                    let item = self.lanes[lane].remove(0);
                    self.on_removed(&item);
                    return Some(item);
                }
            }

            self.credit = weights(self.lanes.len());
        }

        None
    }

    pub(super) fn pop_due_signal(&mut self) -> Option<usize> {
        let is_due = self
            .signals
            .first()
            .is_some_and(|(_, preceding)| preceding.is_empty());
        is_due.then(|| self.signals.remove(0).0)
    }
}

pub(super) fn weights(lanes: usize) -> Vec<u32> {
    [vec![u32::MAX], vec![8, 1], vec![8, 3, 1]][lanes - 1].clone()
}
