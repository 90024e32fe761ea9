//! [`Resharder`]: finds the new shard of each record.

use std::collections::BTreeMap;

use bytes::Bytes;
use greenroom::Failure;
use greenroom_protocols_core::sharding::shard_of;

use super::feeds::{Emit, Feeds};
use crate::sagas::{BUCKETS, key_of};
use crate::shard::queue::projection_of;
use crate::shard::tail::join_expiries;
use crate::store::record_kind::RecordKind;
use crate::store::records::{
    MessageId, Position, Queued, ShardKey, StoredCursor, StoredParked, TailEntry, decode, encode,
};
use crate::wall_time::WallTime;

/// One of the [`passes`](crate::store::record_kind::passes).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Progress,
    Feeds,
    Rest,
}

/// Converts the records of one entity type.
pub(crate) struct Resharder {
    feeds: Feeds,
    pass: Pass,
    /// The old shard of the current record.
    shard: u32,
    /// The records of failures, which precede their messages.
    retries: BTreeMap<Position, Vec<u8>>,
    /// The new shards of the messages that start sagas, which precede their marks.
    starts: BTreeMap<Position, u32>,
    /// The number of entries that it has created in the queues.
    created: u64,
}

impl Resharder {
    pub(crate) fn new(old_count: u32, new_count: u32) -> Self {
        Self {
            feeds: Feeds::new(old_count, new_count),
            pass: Pass::Progress,
            shard: 0,
            retries: BTreeMap::new(),
            starts: BTreeMap::new(),
            created: 0,
        }
    }

    /// Takes the next record of an export. `shard` must be below the old count.
    pub(crate) fn push(
        &mut self,
        shard: u32,
        key: &[u8],
        value: &[u8],
        emit: &mut Emit<'_>,
    ) -> Result<(), Failure> {
        let kind = RecordKind::of(key)?;
        let pass = match kind {
            RecordKind::Shard(ShardKey::Tail | ShardKey::Head | ShardKey::Cursor(_)) => {
                Pass::Progress
            }
            RecordKind::FeedRow => Pass::Feeds,
            _ => Pass::Rest,
        };
        self.enter(pass, emit)?;

        if shard != self.shard {
            self.shard = shard;

            // Those that are left have outlived their messages.
            self.retries.clear();
            self.starts.clear();
        }

        let old = &mut self.feeds.old[shard as usize];
        match kind {
            RecordKind::Shard(ShardKey::Tail) => old.tail = value.to_vec(),
            RecordKind::Shard(ShardKey::Head) => old.head = decode(value)?,
            RecordKind::Shard(ShardKey::Cursor(name)) => {
                old.cursors
                    .insert(name.to_owned(), StoredCursor::decode(value)?);
            }
            // Only the stopped nodes could resend these calls. Request IDs are with the entities.
            RecordKind::Shard(ShardKey::Replies(_)) => {}
            RecordKind::Shard(ShardKey::Retry(position)) => {
                self.retries.insert(position, value.to_vec());
            }
            RecordKind::Shard(ShardKey::Parked(_)) => {
                let parked = StoredParked::decode(value)?;
                emit(self.shard_of_entity(&parked.sender)?, key, value)?;
            }
            RecordKind::Shard(ShardKey::Queue(position)) => {
                self.move_queued(position, value, emit)?;
            }
            RecordKind::FeedRow => self.feeds.move_row(shard, key, value, emit)?,
            RecordKind::Entity(_) | RecordKind::Saga(_) => {
                emit(self.shard_of_key(key)?, key, value)?;
            }
            RecordKind::Task => {
                let entity: &str = decode(value)?;
                emit(self.shard_of_entity(entity)?, key, value)?;
            }
            RecordKind::Start(position) => {
                if let Some(new_shard) = self.starts.remove(&position) {
                    emit(new_shard, key, value)?;
                }
            }
        }
        Ok(())
    }

    /// Emits the remaining records.
    pub(crate) fn finish(mut self, emit: &mut Emit<'_>) -> Result<(), Failure> {
        self.enter(Pass::Rest, emit)?;
        self.feeds.finish(emit)
    }

    /// Completes the passes before `pass`.
    fn enter(&mut self, pass: Pass, emit: &mut Emit<'_>) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.pass, pass);
        if pass < previous {
            return Err(Failure::message("the records are out of order"));
        }

        if previous == Pass::Progress && pass > previous {
            self.feeds.begin()?;
        }
        if pass == Pass::Rest && pass > previous {
            for shard in 0..self.feeds.old.len() {
                self.move_tail_expiries(shard, emit)?;
            }
            self.feeds.move_tails(emit)?;
        }
        Ok(())
    }

    /// Moves the expiries in the tail of the old `shard` to the queues.
    fn move_tail_expiries(&mut self, shard: usize, emit: &mut Emit<'_>) -> Result<(), Failure> {
        let mut expiries = Vec::new();
        for entry in TailEntry::decode_all(&self.feeds.old[shard].tail) {
            match entry? {
                TailEntry::Expiry { due, key } => expiries.push((due, key)),
                TailEntry::Feed(_) | TailEntry::Reply { .. } => {}
            }
        }

        self.shard = shard as u32;
        for (due, keys) in join_expiries(expiries) {
            self.move_expiry(due.min(WallTime::LATEST), keys, emit)?;
        }
        Ok(())
    }

    fn move_queued(
        &mut self,
        position: Position,
        value: &[u8],
        emit: &mut Emit<'_>,
    ) -> Result<(), Failure> {
        let key = ShardKey::Queue(position).encode();
        match decode(value)? {
            Queued::Message { sender, to, .. } => {
                let shard = self.shard_of_entity(&sender)?;
                if let Some(retry) = self.retries.remove(&position) {
                    emit(shard, &ShardKey::Retry(position).encode(), &retry)?;
                }

                if to.start_mark(position).is_some() {
                    self.starts.insert(position, shard);
                }
                if let Some(name) = projection_of(&sender) {
                    let senders = &mut self.feeds.old[self.shard as usize].senders;
                    senders.entry(name.to_owned()).or_default().insert(shard);
                }

                emit(shard, &key, value)
            }
            Queued::Expiry(keys) => self.move_expiry(position.due(), keys, emit),
            Queued::ListExpiry(prefix, _) => emit(self.shard_of_key(&prefix)?, &key, value),
            Queued::Trim(mut trim) => {
                self.feeds.postpone(&mut trim);
                let shard = self.shard_of_entity(&trim.entity)?;
                emit(shard, &key, &encode(&Queued::Trim(trim)))
            }
        }
    }

    /// Divides a list of expiring `keys`. Each part gets its own ID, for a later merge of shards.
    fn move_expiry(
        &mut self,
        due: WallTime,
        keys: Vec<Bytes>,
        emit: &mut Emit<'_>,
    ) -> Result<(), Failure> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for key in keys {
            let shard = self.shard_of_key(&key)?;
            parts.entry(shard).or_default().push(key);
        }

        for (shard, keys) in parts {
            self.created += 1;
            let id = MessageId {
                generation: self.feeds.generation,
                counter: self.created,
            };

            let key = ShardKey::Queue(Position::due_at(due, id)).encode();
            emit(shard, &key, &encode(&Queued::Expiry(keys)))?;
        }
        Ok(())
    }

    fn shard_of_key(&self, key: &[u8]) -> Result<u32, Failure> {
        match RecordKind::of(key)? {
            RecordKind::Entity(entity) => self.shard_of_entity(entity),
            RecordKind::Saga(bucket @ ..BUCKETS) => self.shard_of_entity(key_of(bucket)),
            _ => Err(format!("the key {key:?} belongs to no entity or saga").into()),
        }
    }

    /// Fails unless `entity` was in the current shard, because the record is then not understood.
    fn shard_of_entity(&self, entity: &str) -> Result<u32, Failure> {
        let shard = self.shard;
        if shard_of(entity, self.feeds.old.len() as u32) != shard {
            return Err(format!("a record of {entity:?} does not belong in shard {shard}").into());
        }

        Ok(self.feeds.new_shard_of(entity))
    }
}
