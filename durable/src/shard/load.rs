//! [`ShardLoad`]: turns the stored records of a claimed shard into its state in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use super::commit::ResendableCall;
use super::feed::Feed;
use super::queue::{Pending, Route, dispatchable};
use super::state::{Ownership, Shard};
use crate::store::records::{
    Position, ShardKey, StoredCursor, StoredRetry, TailEntry, decode, successor,
};
use crate::store::{Page, TAIL, UNKNOWN_FORMAT};
use crate::wall_time::Now;
use crate::wire::Refusal;

/// What the store has about a shard that this node has claimed.
pub(crate) struct LoadedShard {
    pub(crate) shard: Shard,
    /// The undelivered messages, without their bodies.
    pub(crate) messages: Vec<(Route, Pending)>,
    pub(crate) parked: BTreeSet<Position>,
    pub(crate) retries: BTreeMap<Position, StoredRetry>,
    /// The first entry of the queue that has a due time.
    pub(crate) next_due: Option<Position>,
    /// By the name of the projection.
    pub(crate) cursors: Vec<(Arc<str>, StoredCursor)>,
}

/// A shard whose records are being read, in the order of their keys.
pub(crate) struct ShardLoad {
    loaded: LoadedShard,
    /// The keys that are left to read, if any.
    unread: Option<Range<Vec<u8>>>,
    tail: Vec<u8>,
    has_head: bool,
}

impl ShardLoad {
    /// Begins the load of a shard that had `sequence` writes when it was claimed.
    pub(crate) fn new(claim: Ownership, partition: usize, sequence: u64) -> Self {
        let mut shard = Shard::new(claim.shard, partition, claim.owner);
        shard.acknowledged = sequence;

        Self {
            loaded: LoadedShard {
                shard,
                messages: Vec::new(),
                parked: BTreeSet::new(),
                retries: BTreeMap::new(),
                next_due: None,
                cursors: Vec::new(),
            },
            unread: Some(ShardKey::all()),
            tail: Vec::new(),
            has_head: false,
        }
    }

    /// Returns the keys of the next page, or `None` once the load can [finish](Self::finish).
    pub(crate) fn next_keys(&self) -> Option<Range<Vec<u8>>> {
        self.unread.clone()
    }

    pub(crate) fn add_page(&mut self, page: &Page, uptime: Duration) -> Result<(), Refusal> {
        for (key, value) in &page.records {
            if self.add_record(key, value, uptime)?.is_break() {
                self.unread = None;
                return Ok(());
            }
        }

        match (&mut self.unread, page.records.last()) {
            (Some(keys), Some((last, _))) if page.has_more => keys.start = successor(last),
            _ => self.unread = None,
        }
        Ok(())
    }

    /// Breaks at the first timer, because timers are read only when they are due.
    fn add_record(
        &mut self,
        key: &[u8],
        value: &[u8],
        uptime: Duration,
    ) -> Result<ControlFlow<()>, Refusal> {
        let loaded = &mut self.loaded;

        // The head follows the tail, and has the format of the other records.
        if key != TAIL && !self.has_head {
            let is_head = key == ShardKey::Head.encode();
            let head = if is_head { value } else { &[] };
            loaded.shard.feed = Feed::load(head, &self.tail)?;
            self.has_head = true;
        }

        match ShardKey::decode(key)? {
            ShardKey::Tail => self.tail = value.to_vec(),
            ShardKey::Head => {}
            ShardKey::Cursor(name) => {
                loaded
                    .cursors
                    .push((name.into(), StoredCursor::decode(value)?));
            }
            ShardKey::Replies(number) => {
                let calls = remember_replies(&mut loaded.shard, number, value, uptime)?;
                loaded.shard.tail.load_record(number, calls);
            }
            ShardKey::Retry(position) => {
                loaded.retries.insert(position, decode(value)?);
            }
            ShardKey::Parked(position) => {
                loaded.parked.insert(position);
            }
            ShardKey::Queue(position) if position.is_timer() => {
                loaded.next_due = Some(position);
                return Ok(ControlFlow::Break(()));
            }
            ShardKey::Queue(position) => {
                let shard = loaded.shard.ownership.shard;
                if let Some((route, mut message)) = dispatchable(shard, position, decode(value)?) {
                    // The bodies are read again when they are sent, which bounds the memory.
                    message.body = None;
                    loaded.messages.push((route, message));
                }
            }
        }

        Ok(ControlFlow::Continue(()))
    }

    /// Begins a new generation of the shard, and returns it.
    pub(crate) fn finish(mut self, now: Now) -> Result<LoadedShard, Refusal> {
        debug_assert!(self.unread.is_none(), "all pages must have been read");
        let shard = &mut self.loaded.shard;
        if shard.acknowledged > 0 && !self.has_head {
            return Err(Refusal::failed(UNKNOWN_FORMAT));
        }

        remember_replies(shard, shard.tail.number(), &self.tail, now.uptime)?;
        shard.tail.append(&self.tail, now.uptime);

        shard.ownership.generation = shard.feed.begin_generation(now.wall);
        Ok(self.loaded)
    }
}

/// Remembers the calls whose replies are among the `entries` of `record`, and counts them.
fn remember_replies(
    shard: &mut Shard,
    record: u64,
    entries: &[u8],
    uptime: Duration,
) -> Result<usize, Refusal> {
    let before = shard.calls.len();
    for entry in TailEntry::decode_all(entries) {
        if let TailEntry::Reply { id, remaining, .. } = entry? {
            let remaining = Duration::from_millis(remaining);
            shard.remember_reply(ResendableCall { id, remaining }, record, uptime);
        }
    }

    Ok(shard.calls.len() - before)
}
