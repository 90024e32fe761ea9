//! [`Outbox`]: what is written to one actor until the link takes it.

use std::collections::VecDeque;

use crate::remote::flow_control::{CreditState, MAX_SMALL_PAYLOAD_SIZE, MAX_WINDOW, SendWindow};
use crate::remote::wire::{BatchEntry, Descriptor};

/// What is written to one actor until the link takes it. All that is written meanwhile leaves in
/// one parcel, whose way to the other node costs more than a short message does.
#[derive(Default)]
pub(super) struct SendBuffer {
    /// Those that take no more messages.
    sealed: VecDeque<Batch>,
    /// The one behind them.
    current: Option<Batch>,
}

/// Messages that leave together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) body: Vec<u8>,
    pub(super) message_count: u16,
    /// What is in them.
    pub(super) descriptors: Vec<Descriptor>,
    pub(super) credit_state: CreditState,
    /// Whether one of them outlasts a connection, and with it the others.
    pub(super) is_reliable: bool,
}

/// A message that is to leave.
pub(in crate::remote) struct OutgoingMessage<'a> {
    pub(in crate::remote) entry: BatchEntry<'a>,
    pub(in crate::remote) descriptors: &'a VecDeque<Descriptor>,
    pub(in crate::remote) is_reliable: bool,
}

impl SendBuffer {
    /// Adds a message, in a place that is reserved. True if it begins a bundle.
    pub(super) fn push(&mut self, message: &OutgoingMessage<'_>, window: &mut SendWindow) -> bool {
        let length = message.entry.body.len();
        if self
            .current
            .as_ref()
            .is_some_and(|batch| !batch.has_capacity(length))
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

    /// The oldest bundle.
    pub(super) fn pop(&mut self) -> Option<Batch> {
        self.sealed.pop_front().or_else(|| self.current.take())
    }

    /// What is added from now on does not leave with what was before.
    pub(super) fn seal(&mut self) {
        self.sealed.extend(self.current.take());
    }

    /// How many messages wait.
    pub(super) fn len(&self) -> u64 {
        let batches = self.sealed.iter().chain(&self.current);
        batches.map(|batch| u64::from(batch.message_count)).sum()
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

    /// How many messages of these lengths are in each bundle.
    fn batch_sizes(lengths: &[usize]) -> Vec<u64> {
        let (mut buffer, mut window) = (SendBuffer::default(), SendWindow::new());
        // As only a node grants it that does not keep to the rules.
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
