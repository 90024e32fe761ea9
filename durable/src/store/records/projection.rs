//! The keys that a projection of states reads besides the feed.

use std::ops::Range;

use super::entity_keys::EntityKeys;
use super::{END, ENTITIES, PROJECTED};

/// Builds the keys of the last revisions for which the projection with this name has sent messages.
#[derive(Clone, Copy)]
pub(crate) struct ProjectedKeys<'a>(pub(crate) &'a str);

impl ProjectedKeys<'_> {
    pub(crate) fn of(self, entity: &str) -> Vec<u8> {
        [&[PROJECTED], self.0.as_bytes(), &[END], entity.as_bytes()].concat()
    }

    pub(crate) fn all(self) -> Range<Vec<u8>> {
        let start = self.of("");
        let end = [&start[..], &[END]].concat();
        start..end
    }
}

/// Returns the keys of the records of the entities that follow `entity` in the store, or of all if
/// it is empty. In that order, a key comes after the longer ones that begin with it.
pub(crate) fn entities_after(entity: &str) -> Range<Vec<u8>> {
    let start = match entity {
        "" => vec![ENTITIES],
        entity => EntityKeys(entity).all().end,
    };
    start..vec![ENTITIES + 1]
}
