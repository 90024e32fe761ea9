//! [`RecentItems`]: the latest items of each shard, until the projections have handled them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use crate::invariant::{Violation, ensure};
use crate::shard::feed::{Item, MAX_PAGE_SIZE};

/// The number of items for which an emptied shard keeps its memory.
const KEPT_CAPACITY: usize = 8;

#[derive(Default)]
pub(crate) struct RecentItems {
    shards: BTreeMap<u32, ShardItems>,
    size: usize,
}

/// Consecutive items, which may not be durable yet.
#[derive(Default)]
struct ShardItems {
    /// The offset of the first one.
    start: u64,
    items: VecDeque<Item>,
    size: usize,
}

fn memory_of(item: &Item) -> usize {
    size_of::<Item>() + item.entity.len() + item.size()
}

impl ShardItems {
    /// Drops the oldest items while `must_drop` says so, and returns their size.
    fn drop_while(&mut self, must_drop: impl Fn(&Self) -> bool) -> usize {
        let before = self.size;
        while must_drop(self)
            && let Some(item) = self.items.pop_front()
        {
            self.start += 1;
            self.size -= memory_of(&item);
        }

        if self.items.is_empty() {
            self.items.shrink_to(KEPT_CAPACITY);
        }
        before - self.size
    }
}

impl RecentItems {
    /// Adds the `items` at `offset` of `shard`, which is one of `shards`. Half of the `limit` is
    /// divided among them, so that one whose projection is stuck cannot take all.
    pub(crate) fn push(
        &mut self,
        shard: u32,
        offset: u64,
        items: Vec<Item>,
        limit: usize,
        shards: usize,
    ) {
        let shard = self.shards.entry(shard).or_default();
        let others = self.size - shard.size;

        // The items must be consecutive, so a gap discards the earlier ones.
        let end = shard.start + shard.items.len() as u64;
        if end != offset {
            *shard = ShardItems {
                start: offset,
                ..ShardItems::default()
            };
        }

        shard.size += items.iter().map(memory_of).sum::<usize>();
        shard.items.extend(items);

        let share = (limit / 2 / shards.max(1)).min(limit.saturating_sub(others));
        let allowed = (limit / 2).saturating_sub(others).max(share);
        shard.drop_while(|shard| shard.size > allowed);
        self.size = others + shard.size;
    }

    /// Returns the first of the items at `offsets`, or none if that is not here.
    pub(crate) fn get(&self, shard: u32, offsets: &Range<u64>) -> Vec<Item> {
        let shard = self.shards.get(&shard);
        let Some(shard) = shard.filter(|shard| shard.start <= offsets.start) else {
            return Vec::new();
        };

        let start = (offsets.start - shard.start) as usize;
        let end = (offsets.end - shard.start) as usize;

        let mut page = Vec::new();
        let mut size = 0;
        for item in shard.items.iter().take(end).skip(start) {
            if size >= MAX_PAGE_SIZE {
                break;
            }
            size += item.size();
            page.push(item.clone());
        }
        page
    }

    /// Returns the items of `shard` at `offsets`, as far as they are here.
    pub(crate) fn iter(&self, shard: u32, offsets: Range<u64>) -> impl Iterator<Item = &Item> {
        let shard = self.shards.get(&shard).into_iter();
        shard.flat_map(move |shard| {
            let index = |offset: u64| {
                let index = offset.saturating_sub(shard.start) as usize;
                index.min(shard.items.len())
            };
            shard.items.range(index(offsets.start)..index(offsets.end))
        })
    }

    /// Drops the items of `shard` before `offset`.
    pub(super) fn release(&mut self, shard: u32, offset: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            self.size -= shard.drop_while(|shard| shard.start < offset);
        }
    }

    pub(super) fn remove_shard(&mut self, shard: u32) {
        if let Some(removed) = self.shards.remove(&shard) {
            self.size -= removed.size;
        }
    }

    pub(super) fn check_invariants(&self) -> Result<(), Violation> {
        let sizes = self.shards.values().map(|shard| shard.size);
        ensure(
            sizes.sum::<usize>() == self.size,
            "the size of the recent items is that of their shards",
        )
    }
}
