//! Reads the items of a feed that are no longer in memory, and then their events.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::try_join_all;

use crate::engine::FeedLookup;
use crate::handle::OwnedShard;
use crate::shard::feed::{Content, Item, MAX_PAGE_SIZE, items_at};
use crate::shard::state::AwaitedWrite;
use crate::store::records::{
    EntityKeys, Marks, StoredEvent, decode, decode_feed_row, feed_from, feed_row, last_number,
    successor,
};
use crate::wire::Refusal;

/// About the number of items in a full row.
const ROW_LEN: u64 = 64;

/// The most ranges of events that are read at once, each of which can fill a response.
const MAX_RANGES: usize = 64;

/// The indexes of consecutive events of one entity, in a list of items.
type Run = Vec<usize>;

/// Returns the first of the items at `offsets`, without their events. They must be durable.
pub(super) async fn read_feed(
    shard: &OwnedShard,
    offsets: Range<u64>,
) -> Result<Vec<Item>, Refusal> {
    let lookup = shard
        .engine
        .read(|engine| engine.find_items(shard.ownership, &offsets))?;
    match lookup {
        FeedLookup::Tail(items) => return Ok(items),
        FeedLookup::Rows { sequence } => shard.flush(AwaitedWrite::Sequence(sequence)).await?,
    }

    // The key of a row is its end, so that of the last one is not known.
    let keys = feed_from(offsets.start);
    let near = keys.start.clone()..feed_row(offsets.end + ROW_LEN);
    let len = (offsets.end - offsets.start) as usize;
    let mut rows = shard.scan(near, len).await?.records;
    if rows.is_empty() {
        rows = shard.scan(keys, 1).await?.records;
    }

    let rows = rows.iter().map(|(key, value)| decode_feed_row(key, value));
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    let items = items_at(&offsets, rows.into_iter().flatten());
    if items.is_empty() {
        return Err(Refusal::failed(format_args!(
            "item {} of the feed is missing from the store",
            offsets.start
        )));
    }

    Ok(items)
}

/// Reads the events of `items`. If they are large, removes items from the end, but not all. An
/// event that has been erased stays [absent](Content::Absent).
pub(super) async fn read_contents(
    shard: &OwnedShard,
    items: &mut Vec<Item>,
) -> Result<(), Refusal> {
    let mut len = items.len();
    let mut size = 0;
    for runs in runs_of(items).chunks(MAX_RANGES) {
        let first = runs[0][0];
        if size >= MAX_PAGE_SIZE || first >= len {
            len = len.min(first);
            break;
        }

        let read = |run: &Run| read_run(shard, &items[run[0]], run.len());
        let reads: Vec<_> = runs.iter().map(read).collect();
        for (run, contents) in runs.iter().zip(try_join_all(reads).await?) {
            // The items end at the first event that a short page lacks.
            if let Some(&unread) = run.get(contents.len()) {
                len = len.min(unread);
            }

            for (&index, content) in run.iter().zip(contents) {
                items[index].content = content;
                size += items[index].size();
            }
        }
    }

    items.truncate(len);
    Ok(())
}

/// Divides the events among `items` into runs, in the order of their first ones.
fn runs_of(items: &[Item]) -> Vec<Run> {
    let mut runs = Vec::<Run>::new();
    let mut open = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        // These have a number, but no event.
        if matches!(item.content, Content::Deletion | Content::UnreadState) {
            open.remove(&item.entity);
            continue;
        }

        // The numbers of an entity jump after a restore.
        let is_continued = |run: &usize| {
            let run: &Run = &runs[*run];
            items[run[0]].number + run.len() as u64 == item.number
        };
        if let Some(run) = open.get(&item.entity).copied().filter(is_continued) {
            runs[run].push(index);
        } else {
            open.insert(&item.entity, runs.len());
            runs.push(vec![index]);
        }
    }
    runs
}

/// Returns the contents of `first` and of up to `len - 1` further events of its entity.
async fn read_run(shard: &OwnedShard, first: &Item, len: usize) -> Result<Vec<Content>, Refusal> {
    let keys = EntityKeys(&first.entity);
    let numbers = first.number..first.number + len as u64;
    // With this end, a store can tell if the range is a single key.
    let range = keys.event(numbers.start)..successor(&keys.event(numbers.end - 1));
    let page = shard.scan(range, len).await?;

    let mut contents = Vec::new();
    for (number, (key, value)) in numbers.clone().zip(&page.records) {
        if last_number(key)? != number {
            break;
        }
        contents.push(Content::Event(StoredEvent::decode(value)?.event.into()));
    }
    if !contents.is_empty() {
        return Ok(contents);
    }

    // Events may be missing only if their entity has been deleted.
    let marks = shard.get(keys.marks()).await?;
    let marks: Option<Marks> = marks.as_deref().map(decode).transpose()?;
    if marks.unwrap_or_default().deleted < numbers.end {
        return Err(Refusal::failed(format_args!(
            "event {} of {}/{} is missing from the store",
            first.number,
            shard.engine.name(),
            first.entity
        )));
    }

    Ok(vec![Content::Absent; len])
}
