//! [`Position`]: the order of the messages, timers and tasks of a shard.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The ID of a message or a timer. The IDs of one sender increase.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct MessageId {
    /// A number that rises with each owner of the shard.
    pub(crate) generation: u64,
    /// Rises with each ID that this owner creates. See
    /// [`SHARD_BITS`](crate::store::SHARD_BITS).
    pub(crate) counter: u64,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.generation, self.counter)
    }
}

/// The place of a message or a timer in the queue of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct Position {
    /// In milliseconds since the Unix epoch. It is 0 for a message, so that no clock affects the
    /// order of messages.
    pub(crate) due: u64,
    pub(crate) id: MessageId,
}

impl Position {
    /// Returns the key that has this position after `prefix`.
    pub(crate) fn after(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, self.to_bytes().as_flattened()].concat()
    }

    pub(crate) fn to_bytes(self) -> [[u8; 8]; 3] {
        <[u64; 3]>::from(self).map(u64::to_be_bytes)
    }

    /// Returns the prefix and the position of such a key.
    pub(crate) fn split_off(key: &[u8]) -> Option<(&[u8], Self)> {
        let (prefix, numbers) = key.split_last_chunk::<24>()?;
        let numbers: [[u8; 8]; 3] = numbers.as_chunks().0.try_into().ok()?;
        Some((prefix, numbers.map(u64::from_be_bytes).into()))
    }

    pub(crate) const fn first_at(due: u64) -> Self {
        let id = MessageId {
            generation: 0,
            counter: 0,
        };
        Self { due, id }
    }

    pub(crate) const fn successor(mut self) -> Self {
        self.id.counter += 1;
        self
    }

    pub(crate) const fn is_timer(self) -> bool {
        self.due > 0
    }
}

impl From<[u64; 3]> for Position {
    fn from([due, generation, counter]: [u64; 3]) -> Self {
        let id = MessageId {
            generation,
            counter,
        };
        Self { due, id }
    }
}

impl From<Position> for [u64; 3] {
    fn from(position: Position) -> Self {
        [position.due, position.id.generation, position.id.counter]
    }
}
