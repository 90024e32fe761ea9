//! Chooses the key to evict from bounded per-key state.

use std::hash::{Hash, RandomState};

use hashlink::LinkedHashMap;

/// Maximum number of least recently used entries to scan for one that is free to evict. This bounds
/// the work per call.
const MAX_EVICTION_SCAN: usize = 8;

/// Maximum number of entries in use that one call skips while it looks for one to evict. This
/// bounds the work per call when the map is full of such entries.
const MAX_SKIPPED: usize = 64;

/// A map whose front is the least recently used entry.
///
/// Keys may be chosen by an attacker, so it has std's randomly seeded, HashDoS-resistant hasher
/// rather than a faster one. The order of the entries does not depend on that seed.
pub(crate) type LruMap<K, V> = LinkedHashMap<K, V, RandomState>;

/// Removes the best entry to evict, and returns it with its `cost`, or `None` if `map` is empty.
///
/// Scans up to `MAX_EVICTION_SCAN` least recently used entries and picks the oldest one with the
/// lowest cost. The scan stops early at a cost of zero (`C::default()`).
pub(crate) fn remove_cheapest<K: Hash + Eq, V, C: Ord + Default>(
    map: &mut LruMap<K, V>,
    cost: impl Fn(&V) -> C,
) -> Option<((K, V), C)> {
    let mut best = None;
    for (position, value) in map.values().take(MAX_EVICTION_SCAN).enumerate() {
        let cost = cost(value);
        let is_zero_cost = cost == C::default();
        if best.as_ref().is_none_or(|(_, lowest)| cost < *lowest) {
            best = Some((position, cost));
        }
        if is_zero_cost {
            break;
        }
    }
    let (position, cost) = best?;

    let mut cursor = map.cursor_front_mut();
    for _ in 0..position {
        cursor.move_next();
    }
    let entry = cursor.current_entry().ok()?;
    Some((entry.remove_entry(), cost))
}

/// Marks the least recently used entries as recently used until the oldest one is not in use.
/// Returns `false` if all entries, or `MAX_SKIPPED` in a row, are in use. The next call continues
/// after them, so entries that stay in use do not hide the others.
pub(crate) fn rotate_to_unused<K: Hash + Eq, V>(
    map: &mut LruMap<K, V>,
    is_in_use: impl Fn(&V) -> bool,
) -> bool {
    let unused = map
        .values()
        .take(MAX_SKIPPED)
        .position(|value| !is_in_use(value));

    let skipped = unused.unwrap_or_else(|| map.len().min(MAX_SKIPPED));
    for _ in 0..skipped {
        if let Some(mut oldest) = map.front_entry() {
            oldest.to_back();
        }
    }

    unused.is_some()
}
