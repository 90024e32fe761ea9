//! Reads the stored states for the items of a feed, or for a scan of all entities of a shard.

use std::sync::Arc;

use futures::future::try_join_all;

use crate::cursor::states::{keep_latest, revision_of, skip_if_handled};
use crate::handle::OwnedShard;
use crate::shard::feed::{Content, Item, MAX_PAGE_SIZE};
use crate::shard::state::AwaitedWrite;
use crate::store::record_kind::RecordKind;
use crate::store::records::{
    EntityKeys, Marks, ProjectedKeys, StoredSnapshot, decode, entities_after, successor,
};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The most states that are read at once, each of which can fill a response.
const MAX_READS: usize = 64;

/// Returns items for up to `limit` entities that follow `after`, or none at the end.
///
/// It goes through the records of the entities and not through the list of their keys, which lacks
/// the deleted ones. Without their revisions, a read model could not ignore a late write.
pub(super) async fn scan_states(
    shard: &OwnedShard,
    after: &str,
    limit: usize,
) -> Result<Vec<Item>, Refusal> {
    // The commits from before the cursor are not in the feed, so the scan must see them.
    shard.flush(AwaitedWrite::Last).await?;

    let time = shard.engine.wall_time();
    let mut items = Vec::new();
    let mut unread = entities_after(after);
    while items.len() < limit && items.iter().map(Item::size).sum::<usize>() < MAX_PAGE_SIZE {
        let page = shard.scan(unread.clone(), limit).await?;
        for (key, value) in &page.records {
            add_record(&mut items, key, value, time)?;
        }

        let Some((last, _)) = page.records.last().filter(|_| page.has_more) else {
            break;
        };
        let keys = EntityKeys(entity_of(last)?);
        let marks = keys.marks();

        // A state may follow the marks of a deletion, if the key has been used again.
        let is_undecided = |item: &&mut Item| *last == marks && *item.entity == *keys.0;
        unread.start = if let Some(item) = items.last_mut().filter(is_undecided) {
            read_state(shard, item).await?;
            keys.all().end
        } else if *last < keys.snapshot() {
            successor(last).max(marks)
        } else {
            // An entity can have any number of further records, such as those of its requests.
            keys.all().end
        };
    }
    items.truncate(limit);

    // The store may have shown a write that is not acknowledged yet. The next round must know it.
    shard.flush(AwaitedWrite::Last).await?;
    Ok(items)
}

/// Adds an item if the record is a state or the marks of a deletion. The state follows the marks.
fn add_record(
    items: &mut Vec<Item>,
    key: &[u8],
    value: &[u8],
    time: WallTime,
) -> Result<(), Refusal> {
    let entity = entity_of(key)?;
    let keys = EntityKeys(entity);

    let content = if key == keys.snapshot() {
        items.pop_if(|deletion| *deletion.entity == *entity);
        state_of(value)?
    } else if key == keys.marks()
        && let revision @ 1.. = decode::<Marks>(value)?.deleted
    {
        let state = None;
        Content::State { revision, state }
    } else {
        return Ok(());
    };

    items.push(Item {
        entity: entity.into(),
        number: 0,
        time,
        content,
        provenance: None,
    });
    Ok(())
}

fn entity_of(key: &[u8]) -> Result<&str, Refusal> {
    match RecordKind::of(key)? {
        RecordKind::Entity(entity) => Ok(entity),
        _ => Err(Refusal::failed(
            "the store returned a key outside the range",
        )),
    }
}

/// Reads the states of `items`. If they are large, removes items from the end, but not all.
pub(super) async fn read_states(shard: &OwnedShard, items: &mut Vec<Item>) -> Result<(), Refusal> {
    keep_latest(items, std::iter::empty());

    let mut len = 0;
    let mut size = 0;
    for chunk in items.chunks_mut(MAX_READS) {
        if size >= MAX_PAGE_SIZE {
            break;
        }
        len += chunk.len();

        let reads = chunk.iter_mut().map(|item| read_state(shard, item));
        try_join_all(reads.collect::<Vec<_>>()).await?;
        size += chunk.iter().map(Item::size).sum::<usize>();
    }
    items.truncate(len);

    // The store may have shown a write that is not acknowledged yet. The next round must know it.
    shard.flush(AwaitedWrite::Last).await
}

async fn read_state(shard: &OwnedShard, item: &mut Item) -> Result<(), Refusal> {
    // The revision tells whether a state was handled before an import.
    item.provenance = None;
    if item.content == Content::Absent {
        return Ok(());
    }

    let keys = EntityKeys(&item.entity);
    if let Some(snapshot) = read_durable(shard, keys.snapshot()).await? {
        item.content = state_of(&snapshot)?;
        return Ok(());
    }

    let Some(marks) = read_durable(shard, keys.marks()).await? else {
        return Err(Refusal::failed(format_args!(
            "the state of {}/{} is missing from the store",
            shard.engine.name(),
            item.entity
        )));
    };
    item.content = Content::State {
        revision: decode::<Marks>(&marks)?.deleted,
        state: None,
    };
    Ok(())
}

fn state_of(snapshot: &[u8]) -> Result<Content, Refusal> {
    let snapshot: StoredSnapshot<'_> = decode(snapshot)?;
    Ok(Content::State {
        revision: snapshot.revision,
        state: Some(Arc::from(snapshot.state)),
    })
}

/// Skips the states among `items` for which the projection `name` has sent messages.
pub(super) async fn skip_sent(
    shard: &OwnedShard,
    name: &str,
    items: &mut [Item],
) -> Result<(), Refusal> {
    let skip = async |item: &mut Item| {
        if let Some(revision) = read_durable(shard, ProjectedKeys(name).of(&item.entity)).await? {
            skip_if_handled(item, decode(&revision)?);
        }
        Ok::<_, Refusal>(())
    };

    let mut reads = Vec::new();
    for item in items {
        if revision_of(item).is_some() {
            reads.push(skip(item));
        }
    }
    try_join_all(reads).await?;
    Ok(())
}

/// Unlike [`OwnedShard::get`], it returns no value that a crash could undo.
async fn read_durable(shard: &OwnedShard, key: Vec<u8>) -> Result<Option<Vec<u8>>, Refusal> {
    let end = successor(&key);
    let record = shard.scan(key..end, 1).await?.records.pop();
    Ok(record.map(|(_, value)| value))
}
