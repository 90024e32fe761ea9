//! The records of an entity's history and of its requests.

use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::position::MessageId;
use crate::wall_time::WallTime;

/// How much of an entity's history is gone. It outlives the entity, so that numbers never repeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The revision at which the entity was last deleted.
    pub(crate) deleted: u64,
    /// The last event for which there has been a [`Trim`](super::Trim).
    pub(crate) trimmed: u64,
    /// The tasks and messages with lower IDs were started before the last deletion. It is `None`
    /// until the entity is deleted, or sends a message that returns to it while it has no state.
    pub(crate) first_id: Option<MessageId>,
}

impl Marks {
    /// Returns whether the entity has been deleted since it has started the work `id`.
    pub(crate) fn has_outlived(self, id: MessageId) -> bool {
        self.first_id.is_some_and(|first| id < first)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredSnapshot<'a> {
    /// The last event or change that the state includes.
    pub(crate) revision: u64,
    /// The number of records that hold the state instead of `state`.
    pub(crate) parts: u32,
    #[serde(with = "serde_bytes")]
    pub(crate) state: &'a [u8],
}

/// An encoded event, and then its time in eight bytes. In this order, the event is not copied.
pub(crate) struct StoredEvent<'a> {
    pub(crate) event: &'a [u8],
    pub(crate) time: WallTime,
}

impl<'a> StoredEvent<'a> {
    pub(crate) fn encode(mut event: Vec<u8>, time: WallTime) -> Vec<u8> {
        event.reserve_exact(size_of::<u64>());
        event.extend_from_slice(&time.as_millis().to_be_bytes());
        event
    }

    pub(crate) fn decode(value: &'a [u8]) -> Result<Self, CodecError> {
        let parts = value.split_last_chunk();
        let (event, time) = parts.ok_or_else(|| CodecError::new("a stored event is corrupt"))?;

        let time = u64::from_be_bytes(*time);
        let time = WallTime::from_millis(time);
        Ok(Self { event, time })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredRequest<'a> {
    /// A hash would not do, because the next release may encode the same command differently. It
    /// is empty if the ID was generated.
    #[serde(with = "serde_bytes")]
    pub(crate) command: &'a [u8],
    #[serde(with = "serde_bytes")]
    pub(crate) reply: &'a [u8],
}
