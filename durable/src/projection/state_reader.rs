//! Reads the stored states for the items of a feed, or for a scan of all entities of a shard.

use std::sync::Arc;

use futures::future::try_join_all;

use crate::cursor::states::keep_latest;
use crate::handle::OwnedShard;
use crate::shard::feed::{Content, Item, MAX_PAGE_SIZE};
use crate::shard::state::AwaitedWrite;
use crate::store::records::{
    EntityKeys, Marks, StoredSnapshot, decode, decode_listing, listed_after, successor,
};
use crate::wire::Refusal;

/// The most states that are read at once, each of which can fill a response.
const MAX_READS: usize = 64;

/// Returns items for up to `limit` entities whose keys follow `after`, or none at the end.
pub(super) async fn scan_states(
    shard: &OwnedShard,
    after: &str,
    limit: usize,
) -> Result<Vec<Item>, Refusal> {
    // The commits from before the cursor are not in the feed, so the scan must see them.
    shard.flush(AwaitedWrite::Last).await?;
    let page = shard.scan(listed_after(after), limit).await?;

    let time = shard.engine.wall_time();
    let mut items = Vec::new();
    for (key, _) in &page.records {
        items.push(Item {
            entity: decode_listing(key)?.into(),
            number: 0,
            time,
            content: Content::UnreadState,
            provenance: None,
        });
    }

    read_states(shard, &mut items).await?;
    Ok(items)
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
    // A state may be repeated, so it does not matter what was handled before an import.
    item.provenance = None;
    if item.content == Content::Absent {
        return Ok(());
    }

    let keys = EntityKeys(&item.entity);
    if let Some(snapshot) = read_durable(shard, keys.snapshot()).await? {
        let snapshot: StoredSnapshot<'_> = decode(&snapshot)?;
        item.content = Content::State {
            revision: snapshot.revision,
            state: Some(Arc::from(snapshot.state)),
        };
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

/// Unlike [`OwnedShard::get`], it returns no value that a crash could undo.
async fn read_durable(shard: &OwnedShard, key: Vec<u8>) -> Result<Option<Vec<u8>>, Refusal> {
    let end = successor(&key);
    let record = shard.scan(key..end, 1).await?.records.pop();
    Ok(record.map(|(_, value)| value))
}
