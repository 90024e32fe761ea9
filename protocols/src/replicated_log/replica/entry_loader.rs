//! [`EntryLoader`]: completes the messages for a follower that needs evicted commands.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use greenroom_protocols_core::raft::{Body, Entry, ImmediateMessage, Message, Payload};

/// The maximum number of waiting messages. Raft retransmits those that are dropped beyond it.
const MAX_WAITING: usize = 256;

/// The `AppendEntries` messages that wait for the journal, in the order in which to send them.
#[derive(Default)]
pub(crate) struct EntryLoader {
    waiting: VecDeque<Message<Bytes>>,
    /// The consecutive entries that were read last. One read serves several messages.
    page: Vec<Arc<Entry<Bytes>>>,
    is_reading: bool,
}

/// What the replica must do next for an [`EntryLoader`].
pub(super) enum LoaderStep {
    Send(Message<Bytes>),
    /// Read the entries from this index on, and pass them to [`EntryLoader::on_read`].
    Read(u64),
}

impl EntryLoader {
    /// Returns whether `message` would overtake entries that wait for the same follower.
    pub(super) fn would_overtake(&self, message: &Message<Bytes>) -> bool {
        let is_append = matches!(
            message.body,
            Body::Immediate(ImmediateMessage::AppendEntries { .. })
        );
        is_append && self.waiting.iter().any(|other| other.to == message.to)
    }

    pub(super) fn push(&mut self, message: Message<Bytes>) {
        if self.waiting.len() < MAX_WAITING {
            self.waiting.push_back(message);
        }
    }

    /// Accepts the result of [`LoaderStep::Read`], which is empty if the entry was compacted.
    pub(super) fn on_read(&mut self, page: Vec<Arc<Entry<Bytes>>>) {
        self.is_reading = false;
        if page.is_empty() {
            self.waiting.pop_front();
        }
        self.page = page;
    }

    /// Frees the entries that were read last, unless a message waits.
    pub(super) fn shrink(&mut self) {
        if self.waiting.is_empty() {
            self.page = Vec::new();
        }
    }

    pub(super) fn next_step(&mut self) -> Option<LoaderStep> {
        if self.is_reading {
            return None;
        }

        let message = self.waiting.front_mut()?;
        if let Body::Immediate(ImmediateMessage::AppendEntries { entries, .. }) = &mut message.body
        {
            let evicted = entries
                .iter_mut()
                .filter(|entry| matches!(entry.payload, Payload::Evicted));
            for entry in evicted {
                let index = entry.id.index;
                match self
                    .page
                    .binary_search_by_key(&index, |loaded| loaded.id.index)
                {
                    // The page can end with uncommitted entries that were replaced since.
                    Ok(position) if self.page[position].id == entry.id => {
                        *entry = Arc::clone(&self.page[position]);
                    }
                    _ => {
                        self.is_reading = true;
                        return Some(LoaderStep::Read(index));
                    }
                }
            }
        }

        self.waiting.pop_front().map(LoaderStep::Send)
    }
}

#[cfg(test)]
mod tests {
    use greenroom_protocols_core::raft::{EntryId, GroupId, ReplicaId};

    use super::*;

    #[test]
    fn entry_that_was_replaced_after_a_read_is_read_again() {
        let entry = |term, payload| {
            Arc::new(Entry {
                id: EntryId { term, index: 1 },
                command_size: 0,
                payload,
            })
        };

        let replica = ReplicaId {
            node: "ann".parse().unwrap(),
            journal_id: 0,
        };

        let append = |entry| Message {
            group: GroupId(1),
            from: replica.clone(),
            to: replica.clone(),
            term: 3,
            body: Body::Immediate(ImmediateMessage::AppendEntries {
                prev: EntryId::default(),
                entries: vec![entry],
                leader_commit: 1,
            }),
        };

        let mut loader = EntryLoader::default();
        loader.on_read(vec![entry(1, Payload::Command("replaced".into()))]);
        loader.push(append(entry(2, Payload::Evicted)));
        assert!(matches!(loader.next_step(), Some(LoaderStep::Read(1))));

        let committed = entry(2, Payload::Command("committed".into()));
        loader.on_read(vec![Arc::clone(&committed)]);
        let step = loader.next_step();
        assert!(matches!(step, Some(LoaderStep::Send(sent)) if sent == append(committed)));
    }
}
