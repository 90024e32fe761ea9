//! Which items of a page give a projection the state of their entity.
//!
//! # Design
//!
//! The store has only the latest state of an entity, which a projection that is behind gets early.
//! So the items in memory must also yield the latest state, or its revision would fall again.
//!
//! It is the *first* item of an entity that has the state. Wherever a round ends, the states are
//! then at least as new as the items before the cursor, which is what a waiting caller relies on.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::shard::feed::{Content, Item};

/// Gives the first item of each entity in `page` the last content that `page` or the `later` items
/// have for it, and leaves its other items without one.
pub(crate) fn keep_latest<'a>(page: &mut [Item], later: impl Iterator<Item = &'a Item>) {
    let mut later = later.peekable();
    if page.len() <= 1 && later.peek().is_none() {
        return;
    }

    let mut first_items = BTreeMap::new();
    for index in 0..page.len() {
        match first_items.entry(Arc::clone(&page[index].entity)) {
            Entry::Vacant(first) => _ = first.insert(index),
            Entry::Occupied(first) => {
                let content = std::mem::replace(&mut page[index].content, Content::Absent);
                page[*first.get()].content = content;
            }
        }
    }

    for item in later {
        if let Some(&first) = first_items.get(&item.entity) {
            page[first].content = item.content.clone();
        }
    }
}
