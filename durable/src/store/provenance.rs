//! What lets a projection continue in a feed that an import has made from those of other shards.
//!
//! A projection has handled the start of each old feed, but those starts are not the start of a
//! feed that joins several. So an item that some projection has yet to pass says which ones have
//! handled it. It also says where it was, because the offsets in a user's database can be ahead of
//! the stored cursors.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Returns the number by which a user's database knows the feed of `shard`. It is that of the shard
/// until the number of shards changes.
pub(crate) const fn feed_id(layout: u32, shard: u32) -> u64 {
    (layout as u64) << u32::BITS | shard as u64
}

/// The past of an item in a feed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Provenance {
    /// The [`ImportedCursor::mark`] of each projection that has handled it.
    pub(crate) handled_by: Vec<u32>,
    pub(crate) origins: Vec<Origin>,
}

/// The place of an item in an earlier feed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) feed_id: u64,
    pub(crate) offset: u64,
}

/// What the last import has recorded about a projection in one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImportedCursor {
    pub(crate) mark: u32,
    /// The offset at which it has continued.
    pub(crate) offset: u64,
    /// The shards that may have its messages for earlier items, which later ones must not overtake.
    pub(crate) senders: BTreeSet<u32>,
    /// A generation between that of those messages and that of all later ones.
    pub(crate) message_generation: u64,
}

impl Provenance {
    /// Returns that of the item which is `count` places later in the same entry.
    pub(crate) fn after(&self, count: u64) -> Self {
        let mut later = self.clone();
        for origin in &mut later.origins {
            origin.offset += count;
        }
        later
    }

    pub(crate) fn is_handled(&self, cursor: Option<&ImportedCursor>) -> bool {
        cursor.is_some_and(|cursor| self.handled_by.contains(&cursor.mark))
    }
}
