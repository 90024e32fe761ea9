//! Which items of a page give a projection the state of their entity.
//!
//! # Design
//!
//! The store has only the latest state of an entity, which a projection that is behind gets early.
//! So the items in memory must also yield the latest state, or its revision would fall again.
//!
//! It is the *first* item of an entity that has the state. Wherever a round ends, the states are
//! then at least as new as the items before the cursor, which is what a waiting caller relies on.
//!
//! So a later item can have the same revision, and so can a scan and the feed. The modes that must
//! not repeat it store the last revision of each entity together with the handler's effect. Unlike
//! a position in the feed, that also holds for a scan that starts again, and after an import.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::shard::feed::{Content, Item};

/// Returns the revision of the state or the deletion that `item` has for a projection of states.
pub(crate) const fn revision_of(item: &Item) -> Option<u64> {
    match item.content {
        Content::State { revision, .. } => Some(revision),
        _ => None,
    }
}

/// Leaves `item` without a content, unless that is newer than the revision `handled`.
pub(crate) fn skip_if_handled(item: &mut Item, handled: u64) {
    if revision_of(item).is_some_and(|revision| revision <= handled) {
        item.content = Content::Absent;
    }
}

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
