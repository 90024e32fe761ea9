//! The records of the messages and saga steps that an entity has handled.

use bytes::Bytes;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::codec::decode;
use super::encode;
use super::entity_keys::EntityKeys;
use super::position::{MessageId, Position};
use super::shard::ShardKey;
use crate::wall_time::WallTime;

/// What an entity has handled of one sender. Times are those of the sender's wall clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DedupRecord {
    /// The messages up to `last`, of which the latest was committed at `since`.
    Messages { last: MessageId, since: WallTime },
    /// A step of the saga with this number, which started at `since`.
    Step {
        saga: u64,
        since: WallTime,
        outcome: StepOutcome,
    },
}

impl DedupRecord {
    pub(crate) const fn since(&self) -> WallTime {
        match *self {
            Self::Messages { since, .. } | Self::Step { since, .. } => since,
        }
    }

    /// Returns the key of the record that `sender` has for as long as it can repeat this.
    pub(crate) fn sender_record(&self, sender: &str) -> Vec<u8> {
        match *self {
            Self::Messages { last, .. } => ShardKey::Queue(Position::of_message(last)).encode(),
            Self::Step { saga, .. } => EntityKeys(sender).unfinished_saga(saga),
        }
    }
}

/// What has become of a saga step on an entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StepOutcome {
    /// The handler's changes were committed, and this was its reply.
    Done(Bytes),
    /// The handler returned an `Err` with this text.
    Refused(String),
    /// The step was compensated, or given up before it had arrived.
    Cancelled,
    /// The entity has started the saga, and has been deleted since.
    Skipped,
}

/// The reply of an entity, as a saga or an outcome stores it.
#[derive(Serialize, Deserialize)]
pub(crate) struct StepReply {
    /// The type and the command are needed to migrate the reply in a later release.
    pub(crate) entity_type: String,
    /// Empty if it did not fit into the commit.
    pub(crate) command: Bytes,
    pub(crate) reply: Bytes,
}

impl StepReply {
    /// The first byte, which no record of the codec starts with.
    const TAG: u8 = 0;

    pub(crate) fn encode(&self) -> Bytes {
        encode(&(Self::TAG, self)).into()
    }

    /// Returns `None` if `result` is that of another kind of step.
    pub(crate) fn decode(result: &[u8]) -> Result<Option<Self>, CodecError> {
        result.strip_prefix(&[Self::TAG]).map(decode).transpose()
    }
}
