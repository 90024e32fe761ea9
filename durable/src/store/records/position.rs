//! [`Position`]: the order of the messages, timers and tasks of a shard.

use std::fmt;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::wall_time::WallTime;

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
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct Position {
    /// The milliseconds of a [`WallTime`]. A message has none, so that no clock affects the order
    /// of messages.
    due: Option<NonZeroU64>,
    pub(crate) id: MessageId,
}

impl Position {
    pub(crate) const FIRST: Self = Self::of_message(MessageId {
        generation: 0,
        counter: 0,
    });

    /// The lowest position after those of the messages.
    pub(crate) const FIRST_TIMER: Self = Self {
        due: Some(NonZeroU64::MIN),
        ..Self::FIRST
    };

    pub(crate) const fn of_message(id: MessageId) -> Self {
        Self { due: None, id }
    }

    /// Returns the position of a timer, a task or an expiry.
    pub(crate) fn due_at(due: WallTime, id: MessageId) -> Self {
        let due = NonZeroU64::new(due.as_millis()).or(Some(NonZeroU64::MIN));
        Self { due, id }
    }

    /// Returns when it is due, which a message has always been.
    pub(crate) fn due(self) -> WallTime {
        WallTime::from_millis(self.due.map_or(0, NonZeroU64::get))
    }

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

    /// Returns the lowest position that is not due before `due`.
    pub(crate) fn first_at(due: WallTime) -> Self {
        [due.as_millis(), 0, 0].into()
    }

    pub(crate) const fn successor(mut self) -> Self {
        self.id.counter += 1;
        self
    }

    pub(crate) const fn is_timer(self) -> bool {
        self.due.is_some()
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Position")
            .field("due", &self.due())
            .field("id", &self.id)
            .finish()
    }
}

impl From<[u64; 3]> for Position {
    fn from([due, generation, counter]: [u64; 3]) -> Self {
        let id = MessageId {
            generation,
            counter,
        };
        let due = NonZeroU64::new(due);
        Self { due, id }
    }
}

impl From<Position> for [u64; 3] {
    fn from(position: Position) -> Self {
        let id = position.id;
        [position.due().as_millis(), id.generation, id.counter]
    }
}
