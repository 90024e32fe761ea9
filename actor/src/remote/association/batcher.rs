//! [`MessageBatcher`]: batches the outgoing messages for one remote actor.
//!
//! # Design
//!
//! A packet passes through four queues, is retained until it is acknowledged, and has a header of
//! about 20 bytes. A sender therefore appends its message to the batch that the link has not yet
//! taken. Nothing waits for a batch to fill, so batching adds no latency.

use std::collections::VecDeque;

use crate::remote::flow_control::{CreditState, MAX_SMALL_PAYLOAD_SIZE, MAX_WINDOW, SendWindow};
use crate::remote::wire::{BatchEntry, Descriptor};

/// The messages for one remote actor that the link has not yet picked up. They are batched because
/// the overhead of a packet exceeds the cost of a small message.
#[derive(Default)]
pub(super) struct MessageBatcher {
    /// Batches that accept no more messages, oldest first.
    sealed: VecDeque<Batch>,
    /// The newest batch, to which messages are appended.
    current: Option<Batch>,
}

/// Messages that are sent in one packet.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) body: Vec<u8>,
    pub(super) message_count: u16,
    /// The references and replies in the messages.
    pub(super) descriptors: Vec<Descriptor>,
    pub(super) credit_state: CreditState,
    /// Whether any message is reliable. If so, the whole batch is retransmitted after a reconnect.
    pub(super) is_reliable: bool,
}

/// An encoded message to append to a batch.
pub(in crate::remote) struct OutgoingMessage<'a> {
    pub(in crate::remote) entry: BatchEntry<'a>,
    pub(in crate::remote) descriptors: &'a VecDeque<Descriptor>,
    pub(in crate::remote) is_reliable: bool,
}

impl MessageBatcher {
    /// Appends `message`, consuming reserved credit. Returns `true` if it starts a new batch.
    pub(super) fn push(&mut self, message: &OutgoingMessage<'_>, window: &mut SendWindow) -> bool {
        let length = message.entry.body.len();
        if let Some(batch) = &self.current
            && !batch.has_capacity(length)
        {
            self.seal();
        }

        let batch = self.current.get_or_insert_default();
        let size = message.entry.encode(&mut batch.body);
        if window.consume(size) == CreditState::Exhausted {
            batch.credit_state = CreditState::Exhausted;
        }

        batch.descriptors.extend(message.descriptors);
        batch.is_reliable |= message.is_reliable;
        batch.message_count += 1;
        batch.message_count == 1
    }

    /// Removes and returns the oldest batch.
    pub(super) fn pop(&mut self) -> Option<Batch> {
        self.sealed.pop_front().or_else(|| self.current.take())
    }

    /// Closes the current batch, so that later messages go into a new one.
    pub(super) fn seal(&mut self) {
        self.sealed.extend(self.current.take());
    }

    /// Returns the number of buffered messages.
    pub(super) fn len(&self) -> u64 {
        self.sealed
            .iter()
            .chain(&self.current)
            .map(|batch| u64::from(batch.message_count))
            .sum()
    }
}

impl Batch {
    fn has_capacity(&self, length: usize) -> bool {
        self.body.len() + length <= MAX_SMALL_PAYLOAD_SIZE as usize
            && u64::from(self.message_count) < MAX_WINDOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::flow_control::{Credit, CreditGrant};
    use crate::remote::wire::measure_batch;

    /// Buffers messages of the given `lengths` and returns the number of messages in each batch.
    fn batch_sizes(lengths: &[usize]) -> Vec<u64> {
        let mut buffer = MessageBatcher::default();
        let mut window = SendWindow::new();

        // Only a misbehaving peer would grant this much.
        let limit = Credit {
            messages: u64::MAX,
            bytes: u64::MAX,
        };
        window.apply_grant(CreditGrant { limit, handled: 0 });

        let batch_starts = lengths.iter().filter(|length| {
            let body = &vec![0; **length];
            let message = OutgoingMessage {
                entry: BatchEntry {
                    metadata: None,
                    body,
                },
                descriptors: &VecDeque::new(),
                is_reliable: false,
            };

            window.reserve() && buffer.push(&message, &mut window)
        });

        let batch_count = batch_starts.count();
        assert_eq!(buffer.len(), lengths.len() as u64);

        let batches = (0..batch_count).filter_map(|_| measure_batch(&buffer.pop()?.body));
        batches.map(|amount| amount.messages).collect()
    }

    #[test]
    fn small_messages_are_batched_and_large_ones_sent_alone() {
        assert_eq!(
            batch_sizes(&[9, 9, 9, MAX_SMALL_PAYLOAD_SIZE as usize, 9, 9]),
            [3, 1, 2]
        );
        assert_eq!(batch_sizes(&[1; MAX_WINDOW as usize + 1]), [MAX_WINDOW, 1]);
    }
}
