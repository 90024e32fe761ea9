//! [`RequestUse`]: the [cause](crate::entity::context::causes) of a call with a request ID.
//!
//! # Design
//!
//! A client can repeat a request that a restore has lost, to an entity that has another state by
//! then. So the keys of its work depend only on the ID and the command. But an ID can also be used
//! again after its retention, and must then lead to new keys. So each use that starts work leaves a
//! *trace* with its number, and the next one counts on from there.
//!
//! The uses are counted for each command of an ID. Otherwise, a lost use with another command would
//! change the number of the one that is repeated.
//!
//! A trace ends at the time in its key, and not when it is deleted. A restore brings back traces
//! that the lost cluster has deleted, and pauses their deletion.

use greenroom::codec::CodecError;

use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::store::Page;
use crate::store::records::{EntityKeys, KeySeed, TailEntry, TraceKeys, decode, encode};
use crate::wall_time::WallTime;

/// One use of a request ID with one command.
#[derive(Clone, Copy)]
pub(crate) struct RequestUse {
    /// That of the ID and the command.
    hash: [u64; 2],
    /// The number of earlier uses that have started work.
    number: u64,
    /// When the trace of the last of those expires.
    previous_expiry: Option<WallTime>,
}

impl RequestUse {
    pub(crate) const fn first(hash: [u64; 2]) -> Self {
        Self {
            hash,
            number: 0,
            previous_expiry: None,
        }
    }

    /// Returns the use that follows the latest of the valid `traces` of `hash`.
    pub(crate) fn after(hash: [u64; 2], traces: &Page) -> Result<Self, CodecError> {
        let Some((key, number)) = traces.records.first() else {
            return Ok(Self::first(hash));
        };

        Ok(Self {
            hash,
            number: decode::<u64>(number)? + 1,
            previous_expiry: Some(TraceKeys::decode_expiry(key)?),
        })
    }

    pub(crate) const fn hash(self) -> [u64; 2] {
        self.hash
    }

    /// Returns the seed of the command, which starts at `now`.
    ///
    /// Its work is in doubt only while a restore pauses the cluster. Nothing tells a repeat from a
    /// new request, so any longer doubt would keep new tasks with one attempt from running.
    pub(super) fn seed(self, now: WallTime) -> KeySeed {
        KeySeed::new(&("request", self.hash, self.number), now)
    }

    /// Adds its trace to `commit`.
    pub(super) fn add_trace(
        self,
        shard: &OwnedShard,
        entity: &str,
        now: WallTime,
        commit: &mut Commit,
    ) {
        let retention = shard.settings().config.request_retention;
        let lifetime = retention.saturating_add(KeySeed::TRACE_LIFETIME);
        let due = (now + lifetime).min(WallTime::LATEST);

        // The latest trace must come first, even if the clock or the retention has gone back.
        let due = self
            .previous_expiry
            .map_or(due, |previous| due.max(previous.successor()));

        let key = TraceKeys::new(EntityKeys(entity), self.hash).expiring_at(due);
        commit.add_to_tail(&TailEntry::Expiry { due, key: &key });
        commit.put(key, encode(&self.number));
    }
}
