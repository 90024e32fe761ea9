//! [`Feed`]: the order of the events of one shard, and the deletion of old ones.
//!
//! # Design
//!
//! A shard has one fenced writer, which numbers its events as it commits them. So an *offset* is
//! just a count, without gaps, and depends on no transaction ID or clock of the store. Each write
//! has one row that points to its events, which are stored only once, with their entities.
//!
//! A deletion of events is an entry in the shard's queue, like a timer. If it is due while a
//! projection still needs the events, it is postponed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use futures::future::try_join_all;

use super::commit::Commit;
use super::state::Ownership;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::schedule::{MAX_MILLIS, millis};
use crate::durable::store::records::{
    EntityKeys, FORMAT, Marks, Position, Queued, ShardKey, StoredEvent, StoredHead, Trim, decode,
    decode_feed_row, encode, feed_from, feed_row, last_number, successor,
};
use crate::durable::wire::Refusal;

/// The number of items after which the head is stored again. It bounds the search for the end.
pub(in crate::durable) const HEAD_INTERVAL: u64 = 64;

/// The most events or items that one write deletes, because a deletion blocks the store.
const TRIM_STEP: u64 = 10_000;

/// The shortest and the longest time by which a trim is postponed, in milliseconds.
const POSTPONEMENTS: [u64; 2] = [1_000, 60 * 60 * 1_000];

/// The size of the events at which a page of the feed ends.
pub(in crate::durable) const MAX_PAGE_SIZE: usize = 1 << 20;

/// The most ranges of events that are read at once, each of which can fill a response.
const MAX_RANGES: usize = 64;

/// The size of the latest rows that a shard with projections keeps in memory.
const TAIL_SIZE: usize = 4 << 10;

/// The key and the value of a row of the feed.
type Row = (Vec<u8>, Vec<u8>);

/// The offsets of a shard's feed.
#[derive(Debug, Default)]
pub(in crate::durable) struct Feed {
    /// The offset of the oldest item that the retention has left.
    pub(in crate::durable) start: u64,
    /// The end of the items that are durable.
    pub(in crate::durable) durable: u64,
    pub(in crate::durable) end: u64,
    /// The start and the end when the head was last stored.
    stored: Option<(u64, u64)>,
    /// The generation of the shard's owner, which is also in the head.
    generation: u64,
    /// See [`StoredHead::forgotten_until`].
    forgotten_until: Option<u64>,
    /// The latest durable rows, which spare a projection that keeps up a read from the store.
    tail: VecDeque<Row>,
    tail_size: usize,
}

/// An event or a deletion.
#[derive(Debug)]
pub(in crate::durable) struct Item {
    pub(in crate::durable) entity: Arc<str>,
    pub(in crate::durable) number: u64,
    /// In milliseconds since the Unix epoch.
    pub(in crate::durable) time: u64,
    pub(in crate::durable) content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::durable) enum Content {
    Event(Vec<u8>),
    Deletion,
    /// An event that has not been read, or was deleted with its entity.
    Absent,
}

impl Item {
    pub(in crate::durable) const fn size(&self) -> usize {
        match &self.content {
            Content::Event(event) => event.len(),
            Content::Deletion | Content::Absent => 0,
        }
    }

    /// Returns a hash by which a projection recognizes the last item that it has handled.
    #[cfg(feature = "postgres")]
    pub(in crate::durable) fn checksum(&self) -> u64 {
        let identity = encode(&(&self.entity, self.number, self.time));
        crate::durable::store::records::digest(&identity)[0]
    }
}

impl Feed {
    /// Creates the feed of a shard that has been written, given its first record.
    pub(in crate::durable) fn from_first_record(
        record: Option<&(Vec<u8>, Vec<u8>)>,
    ) -> Result<Self, Refusal> {
        let head = record.filter(|(key, _)| *key == ShardKey::Head.encode());
        let Some((_, head)) = head.filter(|(_, head)| decode(head) == Ok(FORMAT)) else {
            return Err(Refusal::failed(
                "the entities are stored in a format that this release cannot read; use the \
                 release that wrote them",
            ));
        };
        let head: StoredHead = decode(head)?;
        let start = head.feed_start;
        let end = head.feed_near_end;
        Ok(Self {
            start,
            durable: end,
            end,
            stored: Some((start, end)),
            generation: head.generation,
            forgotten_until: head.forgotten_until,
            ..Self::default()
        })
    }

    /// Returns the generation of a new owner, which its first write stores.
    ///
    /// The stored one keeps it rising if a clock is behind. The clock, `now` in milliseconds, does
    /// so if the shard was restored from a backup but the recipients of its messages were not.
    pub(in crate::durable) fn begin_generation(&mut self, now: u64) -> u64 {
        self.generation = now.max(self.generation + 1);
        self.stored = None;
        self.generation
    }

    pub(in crate::durable) const fn forgotten_until(&self) -> Option<u64> {
        self.forgotten_until
    }

    /// Notes that a record of an inbox with the time `since` is about to be removed.
    pub(in crate::durable) fn forget(&mut self, since: u64) {
        if Some(since) > self.forgotten_until {
            self.forgotten_until = Some(since);
            self.stored = None;
        }
    }

    /// Adds a durable row to the tail.
    pub(in crate::durable) fn remember(&mut self, key: Vec<u8>, value: &[u8]) {
        self.tail_size += key.len() + value.len();
        self.tail.push_back((key, value.to_vec()));
        while let Some((key, value)) = self.tail.pop_front_if(|_| self.tail_size > TAIL_SIZE) {
            self.tail_size -= key.len() + value.len();
        }
    }

    /// Returns the head, if it must be stored.
    pub(in crate::durable) fn take_head(&mut self) -> Option<StoredHead> {
        let is_current = |(start, end)| start == self.start && self.end - end < HEAD_INTERVAL;
        if self.stored.is_some_and(is_current) {
            return None;
        }
        self.stored = Some((self.start, self.end));
        Some(StoredHead {
            format: FORMAT,
            feed_start: self.start,
            feed_near_end: self.end,
            generation: self.generation,
            forgotten_until: self.forgotten_until,
        })
    }
}

/// Returns the items at `offsets` that the consecutive `rows` have, up to the first that they lack.
fn items_at<'a>(
    offsets: &Range<u64>,
    rows: impl Iterator<Item = &'a Row>,
) -> Result<Vec<Item>, Refusal> {
    let mut items = Vec::new();
    for (key, value) in rows {
        for (offset, entry) in decode_feed_row(key, value)? {
            let next = offsets.start + items.len() as u64;
            if offset > next || next == offsets.end {
                return Ok(items);
            }
            let entity = Arc::<str>::from(entry.entity);
            let item = |index| Item {
                entity: Arc::clone(&entity),
                number: entry.first + index,
                time: entry.time,
                content: match index < entry.events {
                    true => Content::Absent,
                    false => Content::Deletion,
                },
            };
            items.extend((next - offset..entry.len().min(offsets.end - offset)).map(item));
        }
    }
    Ok(items)
}

impl HostedType {
    /// Advances `feed` over the rows that follow its stored head.
    pub(in crate::durable) async fn find_feed_end(
        &self,
        ownership: Ownership,
        feed: &mut Feed,
    ) -> Result<(), Refusal> {
        let mut has_more = feed.stored.is_some();
        while has_more {
            let rows = self.scan(ownership, feed_from(feed.end), HEAD_INTERVAL as usize);
            let rows = rows.await?;
            if let Some((key, _)) = rows.records.last() {
                feed.end = last_number(key)?;
            }
            has_more = rows.has_more;
        }
        feed.durable = feed.end;
        Ok(())
    }

    /// Returns the first of the items at `offsets`, without their events. They must be durable.
    pub(in crate::durable) async fn read_feed(
        &self,
        ownership: Ownership,
        offsets: Range<u64>,
    ) -> Result<Vec<Item>, Refusal> {
        let keys = feed_from(offsets.start);
        let len = offsets.end - offsets.start;
        let mut items = {
            let state = self.state.lock();
            let tail = &state.shards.owned(ownership)?.feed.tail;
            let first = tail.partition_point(|(key, _)| *key < keys.start);
            items_at(&offsets, tail.range(first..))?
        };
        if items.is_empty() {
            let rows = self.scan(ownership, keys, len as usize).await?;
            items = items_at(&offsets, rows.records.iter())?;
        }
        match items.is_empty() {
            true => Err(Refusal::failed(format_args!(
                "item {} of the feed is missing from the store",
                offsets.start
            ))),
            false => Ok(items),
        }
    }

    /// Reads the events of `items`. If they are large, removes items from the end, but not all.
    pub(in crate::durable) async fn read_contents(
        &self,
        ownership: Ownership,
        items: &mut Vec<Item>,
    ) -> Result<(), Refusal> {
        // The positions of each entity's consecutive events, in the order of their first ones.
        let mut runs = Vec::<Vec<usize>>::new();
        let mut open = BTreeMap::new();
        for (position, item) in items.iter().enumerate() {
            if item.content == Content::Deletion {
                open.remove(&item.entity);
                continue;
            }
            let run = *open.entry(&item.entity).or_insert(runs.len());
            runs.extend((run == runs.len()).then(Vec::new));
            runs[run].push(position);
        }
        let mut len = items.len();
        let mut size = 0;
        for runs in runs.chunks(MAX_RANGES) {
            if size >= MAX_PAGE_SIZE || runs[0][0] >= len {
                len = len.min(runs[0][0]);
                break;
            }
            let read = |run: &Vec<usize>| self.read_run(ownership, &items[run[0]], run.len());
            let reads: Vec<_> = runs.iter().map(read).collect();
            for (run, contents) in runs.iter().zip(try_join_all(reads).await?) {
                len = len.min(run.get(contents.len()).copied().unwrap_or(len));
                for (position, content) in run.iter().zip(contents) {
                    items[*position].content = content;
                    size += items[*position].size();
                }
            }
        }
        items.truncate(len);
        Ok(())
    }

    /// Returns the contents of `first` and of up to `len - 1` further events of its entity.
    async fn read_run(
        &self,
        ownership: Ownership,
        first: &Item,
        len: usize,
    ) -> Result<Vec<Content>, Refusal> {
        let keys = EntityKeys(&first.entity);
        let numbers = first.number..first.number + len as u64;
        // With this end, a store can tell if the range is a single key.
        let range = keys.event(numbers.start)..successor(&keys.event(numbers.end - 1));
        let page = self.scan(ownership, range, len).await?;
        let mut contents = Vec::new();
        for (number, (key, value)) in numbers.clone().zip(&page.records) {
            if last_number(key)? != number {
                break;
            }
            contents.push(Content::Event(
                decode::<StoredEvent<'_>>(value)?.event.to_vec(),
            ));
        }
        if !contents.is_empty() {
            return Ok(contents);
        }
        let marks = self.get(ownership, keys.marks()).await?;
        let marks: Marks = marks
            .as_deref()
            .map(decode)
            .transpose()?
            .unwrap_or_default();
        match marks.deleted >= numbers.end {
            true => Ok(numbers.map(|_| Content::Absent).collect()),
            false => Err(Refusal::failed(format_args!(
                "event {} of {}/{} is missing from the store",
                first.number, self.name, first.entity
            ))),
        }
    }

    /// Returns when `trim` is due, or `None` if events are now kept forever.
    pub(in crate::durable) fn trim_due(&self, trim: &Trim) -> Option<u64> {
        match trim.is_deletion {
            true => Some(trim.time),
            false => Some(
                trim.time
                    .saturating_add(millis(self.config.event_retention?)),
            ),
        }
    }

    pub(in crate::durable) fn enqueue_trim(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        due: u64,
        trim: Trim,
    ) {
        let due = due.clamp(1, MAX_MILLIS);
        let id = self.next_id(ownership);
        commit.enqueue(Position { due, id }, encode(&Queued::Trim(trim)));
    }

    /// Adds the next step of `trim` to `commit`, and enqueues the rest. `slowest` is the lowest
    /// offset that a projection has in `feed`.
    pub(in crate::durable) fn trim(
        &self,
        ownership: Ownership,
        feed: &mut Feed,
        slowest: Option<u64>,
        mut trim: Trim,
        commit: &mut Commit,
    ) {
        let (Some(due), now) = (self.trim_due(&trim), self.wall_time()) else {
            return;
        };
        let next = if due > now {
            due
        } else if slowest.is_some_and(|offset| offset < trim.offset) {
            now + (now - due).clamp(POSTPONEMENTS[0], POSTPONEMENTS[1])
        } else {
            // The feed goes first, so that it never points to an event that the retention has
            // deleted.
            if !trim.is_deletion && feed.start < trim.offset {
                let start = trim.offset.min(feed.start + TRIM_STEP);
                commit.delete_range(feed_row(feed.start)..feed_row(start + 1));
                feed.start = start;
            }
            if !trim.events.is_empty() && (trim.is_deletion || feed.start >= trim.offset) {
                let step = trim.events.start..trim.events.end.min(trim.events.start + TRIM_STEP);
                trim.events.start = step.end;
                // Earlier events are left if their trim was due under another retention.
                let first = if trim.events.is_empty() {
                    0
                } else {
                    step.start
                };
                commit.delete_range(EntityKeys(&trim.entity).events(first..step.end));
            }
            now
        };
        if !trim.events.is_empty() {
            return self.enqueue_trim(commit, ownership, next, trim);
        }
        // The items of a deleted entity stay in the feed for the retention, like any others.
        trim.is_deletion = false;
        if let Some(due) = self.trim_due(&trim).filter(|_| feed.start < trim.offset) {
            self.enqueue_trim(commit, ownership, next.max(due), trim);
        }
    }
}
