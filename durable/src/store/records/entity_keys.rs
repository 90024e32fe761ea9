//! [`EntityKeys`]: the keys of the records of one entity.

use std::ops::Range;

use greenroom::codec::CodecError;
use greenroom_protocols::internal::{cluster_id_of, token_floor};

use super::codec::{corrupt, decode_text, successor};
use super::position::Position;
use super::{
    DEDUP, END, ENDED, ENTITIES, EVENT, KEYS, MARKS, PART, REQUEST, SKIP, SNAPSHOT, TIMER,
    UNFINISHED,
};

/// Builds the keys of one entity.
#[derive(Clone, Copy)]
pub(crate) struct EntityKeys<'a>(pub(crate) &'a str);

/// A record that is read when an entity is loaded.
#[derive(Clone, Copy)]
pub(crate) enum StateKey<'a> {
    Timer(&'a str, Position),
    Task(&'a str, Position),
    Marks,
    /// The [jump](super::revision) to this floor.
    Jump(u64),
    Snapshot,
    Skip,
    Event(u64),
}

impl EntityKeys<'_> {
    fn key(self, tag: u8, suffix: &[u8]) -> Vec<u8> {
        [&[ENTITIES], self.0.as_bytes(), &[END, tag], suffix].concat()
    }

    /// With the position in the key, no tick has to pass the dead rows of the earlier ones.
    pub(crate) fn timer(self, name: &str, position: Position) -> Vec<u8> {
        self.key(TIMER, &position.after(name.as_bytes()))
    }

    pub(crate) fn task(self, name: &str, position: Position) -> Vec<u8> {
        [
            &[ENTITIES],
            self.0.as_bytes(),
            &[END, TIMER, END],
            name.as_bytes(),
            position.to_bytes().as_flattened(),
        ]
        .concat()
    }

    pub(crate) fn ended_task(self, end: Position) -> Vec<u8> {
        // Inverted, so that a scan finds the latest first.
        let inverted = Position::from(<[u64; 3]>::from(end).map(|number| !number));
        self.key(ENDED, inverted.to_bytes().as_flattened())
    }

    /// Returns the keys of the pending tasks, and of those that have ended.
    pub(crate) fn task_ranges(self) -> [Range<Vec<u8>>; 2] {
        [
            self.key(TIMER, &[END])..self.marks(),
            self.key(ENDED, &[])..self.key(ENDED + 1, &[]),
        ]
    }

    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub(crate) fn taken_rows(self) -> Vec<u8> {
        self.key(super::TAKEN_ROWS, &[])
    }

    pub(crate) fn skip(self) -> Vec<u8> {
        self.key(SKIP, &[])
    }

    pub(crate) fn listing(self) -> Vec<u8> {
        [&[KEYS], self.0.as_bytes()].concat()
    }

    pub(crate) fn marks(self) -> Vec<u8> {
        self.key(MARKS, &[])
    }

    pub(crate) fn jump(self, floor: u64) -> Vec<u8> {
        self.key(MARKS, &[cluster_id_of(floor)])
    }

    pub(crate) fn jumps(self) -> Range<Vec<u8>> {
        successor(&self.marks())..self.snapshot()
    }

    pub(crate) fn part(self, revision: u64, index: u32) -> Vec<u8> {
        let suffix = [&revision.to_be_bytes()[..], &index.to_be_bytes()].concat();
        self.key(PART, &suffix)
    }

    pub(crate) fn events(self, numbers: Range<u64>) -> Range<Vec<u8>> {
        self.event(numbers.start)..self.event(numbers.end)
    }

    pub(crate) fn snapshot(self) -> Vec<u8> {
        self.key(SNAPSHOT, &[])
    }

    pub(crate) fn event(self, number: u64) -> Vec<u8> {
        self.key(EVENT, &number.to_be_bytes())
    }

    pub(crate) fn dedup(self, sender_type: &str, sender: &str) -> Vec<u8> {
        let suffix = [sender_type.as_bytes(), &[END], sender.as_bytes()];
        self.key(DEDUP, &suffix.concat())
    }

    pub(crate) fn step(self, sender_type: &str, sender: &str, saga: u64, step: u32) -> Vec<u8> {
        let dedup = self.dedup(sender_type, sender);
        [&dedup[..], &[END], &saga.to_be_bytes(), &step.to_be_bytes()].concat()
    }

    /// Returns the sender's type and the sender in the key of a dedup record.
    pub(crate) fn decode_sender(self, key: &[u8]) -> Result<[&str; 2], CodecError> {
        let suffix = key.strip_prefix(&self.key(DEDUP, &[])[..]);
        let mut texts = suffix.unwrap_or_default().split(|byte| *byte == END);

        let mut next = || decode_text(key, texts.next().ok_or_else(|| corrupt(key))?);
        Ok([next()?, next()?])
    }

    pub(crate) fn unfinished_saga(self, saga: u64) -> Vec<u8> {
        self.key(UNFINISHED, &saga.to_be_bytes())
    }

    pub(crate) fn request(self, id: &[u8]) -> Vec<u8> {
        self.key(REQUEST, id)
    }

    /// Returns the keys of the request IDs, and then of their [traces](super::TraceKeys).
    pub(crate) fn requests(self) -> Range<Vec<u8>> {
        self.key(REQUEST, &[])..self.key(PART, &[])
    }

    /// Returns the keys of all records that begin with the entity's key.
    pub(crate) fn all(self) -> Range<Vec<u8>> {
        self.key(0, &[])..self.key(u8::MAX, &[])
    }

    /// Returns the keys of the timers, the marks, the jumps, the snapshot and the events.
    pub(crate) fn state(self) -> Range<Vec<u8>> {
        self.key(TIMER, &[])..self.key(DEDUP, &[])
    }

    /// Decodes a key in the range of [`state`](Self::state).
    pub(crate) fn decode(self, key: &[u8]) -> Result<StateKey<'_>, CodecError> {
        // `ENTITIES`, the entity and `END`.
        let prefix_len = self.0.len() + 2;

        let decoded = match key.get(prefix_len..) {
            Some([TIMER, suffix @ ..]) => decode_timer_or_task(suffix),
            Some([SKIP]) => Some(StateKey::Skip),
            Some([MARKS]) => Some(StateKey::Marks),
            Some([MARKS, cluster_id]) => Some(StateKey::Jump(token_floor(*cluster_id))),
            Some([SNAPSHOT]) => Some(StateKey::Snapshot),
            Some([EVENT, number @ ..]) => {
                let number = number.try_into().ok().map(u64::from_be_bytes);
                number.map(StateKey::Event)
            }
            _ => None,
        };
        decoded.ok_or_else(|| corrupt(key))
    }
}

/// Decodes the part of a key that follows the tag `TIMER`.
fn decode_timer_or_task(suffix: &[u8]) -> Option<StateKey<'_>> {
    let (name, position) = Position::split_off(suffix)?;

    match name {
        [END, name @ ..] => Some(StateKey::Task(str::from_utf8(name).ok()?, position)),
        name => Some(StateKey::Timer(str::from_utf8(name).ok()?, position)),
    }
}

/// Returns the keys that list the entities after `entity`. No entity has the empty key.
pub(crate) fn listed_after(entity: &str) -> Range<Vec<u8>> {
    successor(&EntityKeys(entity).listing())..vec![KEYS + 1]
}

/// Returns the entity that a key in the range of [`listed_after`] lists.
pub(crate) fn decode_listing(key: &[u8]) -> Result<&str, CodecError> {
    decode_text(key, key.get(1..).unwrap_or_default())
}
