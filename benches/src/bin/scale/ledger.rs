//! [`Ledger`]: the entity of all cases, with its keys and events.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use greenroom::prelude::*;

/// The size of an event, in bytes.
pub const EVENT_SIZE: usize = 100;

/// The number of entities that a load uses in turn.
pub const ACTIVE: u64 = 1_000;

/// One short of the default interval between the snapshots of an entity.
const EVENTS_PER_ENTITY: u64 = 99;

/// How often this process has applied the first event of a ledger. For ledgers that exist and have
/// no snapshot, that is the number of their loads.
pub static LOADS: AtomicU64 = AtomicU64::new(0);

/// An entity that stores each entry as an event, and counts them.
pub struct Ledger;

#[entity(pub, name = "ledgers", key = u64, state = u64, event = Bytes)]
impl Ledger {
    fn apply(entries: &mut u64, _: &Bytes) {
        if *entries == 0 {
            LOADS.fetch_add(1, Ordering::Relaxed);
        }
        *entries += 1;
    }

    #[message]
    fn append(&self, entry: Bytes, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.persist(entry)
    }

    #[message]
    fn entries(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

/// The finalizer of SplitMix64, which maps different numbers to different results.
const fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Returns the key of the ledger `index`. Consecutive keys would be unrealistically cheap to store.
pub const fn key(index: u64) -> u64 {
    mix(index + 1)
}

/// Returns the index of the ledger for the append `number`, if each gets [`EVENTS_PER_ENTITY`].
pub const fn growing_index(number: u64) -> u64 {
    number / (ACTIVE * EVENTS_PER_ENTITY) * ACTIVE + number % ACTIVE
}

/// Returns the incompressible event of the append `number`.
pub fn event(number: u64) -> Bytes {
    let mut bytes = vec![0; EVENT_SIZE];
    for (word, chunk) in (16 * number + 1..).zip(bytes.chunks_mut(8)) {
        chunk.copy_from_slice(&mix(word).to_le_bytes()[..chunk.len()]);
    }
    bytes.into()
}

/// Returns a number that no other event has.
pub fn event_id(event: &[u8]) -> u64 {
    u64::from_le_bytes(*event.first_chunk().expect("an event has 100 bytes"))
}

#[test]
fn growing_load_gives_each_entity_its_events() {
    let mut events = vec![0; 2 * ACTIVE as usize];
    for number in 0..2 * ACTIVE * EVENTS_PER_ENTITY {
        events[growing_index(number) as usize] += 1;
    }
    assert!(events.iter().all(|count| *count == EVENTS_PER_ENTITY));
}
