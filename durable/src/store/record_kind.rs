//! [`RecordKind`]: what any key of a shard stands for, and so where its record belongs.

use std::ops::Range;

use greenroom::codec::CodecError;

use super::bulk::all_keys;
use super::records::{
    ATTEMPTS, END, ENTITIES, EVENT, FAILING, FEED, KEYS, PROJECTED, Position, REPLIES, SAGAS,
    STARTS, ShardKey, TASKS, corrupt, decode_text,
};

pub(crate) enum RecordKind<'a> {
    Shard(ShardKey<'a>),
    FeedRow,
    /// It belongs to the entity with this key.
    Entity(&'a str),
    /// It belongs to this bucket of sagas.
    Saga(u8),
    /// It belongs to a task, and its value begins with the key of that task's entity.
    Task,
    /// It marks the message at this position.
    Start(Position),
}

impl<'a> RecordKind<'a> {
    /// Fails for a kind that it does not know.
    pub(crate) fn of(key: &'a [u8]) -> Result<Self, CodecError> {
        match key {
            [ENTITIES | KEYS, rest @ ..] => {
                let entity = rest.split(|byte| *byte == END).next().unwrap_or_default();
                decode_text(key, entity).map(Self::Entity)
            }
            [PROJECTED, rest @ ..] => {
                let entity = rest.rsplit(|byte| *byte == END).next().unwrap_or_default();
                decode_text(key, entity).map(Self::Entity)
            }
            [FEED, ..] => Ok(Self::FeedRow),
            [SAGAS, bucket, ..] => Ok(Self::Saga(*bucket)),
            [TASKS | FAILING | ATTEMPTS, ..] => Ok(Self::Task),
            [STARTS, ..] => {
                let (_, position) = Position::split_off(key).ok_or_else(|| corrupt(key))?;
                Ok(Self::Start(position))
            }
            _ => ShardKey::decode(key).map(Self::Shard),
        }
    }
}

pub(crate) fn is_event(key: &[u8]) -> bool {
    if key.first() != Some(&ENTITIES) {
        return false;
    }

    let entity_end = key.iter().position(|byte| *byte == END);
    let tag = entity_end.and_then(|end| key.get(end + 1));
    tag == Some(&EVENT)
}

/// Divides all keys into the passes of an export, each of which goes through all shards: the heads
/// and cursors, the feeds, and the rest. A change of the shard count needs them in this order.
pub(crate) fn passes() -> [Vec<Range<Vec<u8>>>; 3] {
    [
        Vec::from([ShardKey::progress()]),
        Vec::from([vec![FEED]..vec![KEYS]]),
        Vec::from([vec![REPLIES]..vec![FEED], vec![KEYS]..all_keys().end]),
    ]
}
