//! Raft log entries.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::membership_config::Configuration;

/// The term and index that identify a log entry.
///
/// IDs are ordered by term and then by index, so the log with the greater last ID is the more
/// up-to-date one (Ongaro's thesis, 3.6.1).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct EntryId {
    /// The term in which the entry was created, starting at 1. It is 0 for an empty log.
    pub term: u64,
    /// The position of the entry in the log, starting at 1. It is 0 for an empty log.
    pub index: u64,
}

/// A Raft log entry. Entries are shared through `Arc` rather than copied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry<C> {
    /// The term and index of the entry.
    pub id: EntryId,
    /// The size of the command in bytes, as declared by the proposer.
    pub command_size: u32,
    /// The command, membership configuration or no-op that the log entry carries.
    pub payload: Payload<C>,
}

/// The contents of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload<C> {
    /// The empty entry that a leader appends at the start of its term. Entries from earlier terms
    /// can be committed only together with one from the current term (thesis, 3.6.2).
    Noop,
    /// A command for the replicated state machine.
    Command(C),
    /// The group's membership from this entry onward.
    Configuration(Configuration),
    /// An applied command that is now only in the journal. It is never stored, sent or applied.
    Evicted,
}

impl<C> Entry<C> {
    /// The estimated size of an entry excluding its command, in bytes.
    const OVERHEAD: usize = 32;

    /// The estimated memory that an entry takes after its command was evicted, in bytes.
    const EVICTED_SIZE: usize = 256;

    /// Replaces `entry` with one without its command, if it has one of at least `min_size` bytes.
    pub fn evict(entry: &mut Arc<Self>, min_size: u32) {
        if matches!(entry.payload, Payload::Command(_)) && entry.command_size >= min_size {
            *entry = Arc::new(Self {
                id: entry.id,
                command_size: entry.command_size,
                payload: Payload::Evicted,
            });
        }
    }

    pub(super) const fn is_evicted(&self) -> bool {
        matches!(self.payload, Payload::Evicted)
    }

    /// Returns the part of [`size`](Self::size) that is not in memory.
    pub(super) const fn evicted_size(&self) -> usize {
        if self.is_evicted() {
            self.size().saturating_sub(Self::EVICTED_SIZE)
        } else {
            0
        }
    }

    /// Returns the approximate size of the entry in a message or journal, in bytes.
    pub(super) const fn size(&self) -> usize {
        self.command_size as usize + Self::OVERHEAD
    }
}
