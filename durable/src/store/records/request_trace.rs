//! [`TraceKeys`]: the keys of the records which say that a request has led to idempotency keys.

use std::ops::Range;

use greenroom::codec::CodecError;

use super::codec::last_number;
use super::entity_keys::EntityKeys;
use super::{END, REQUEST};
use crate::wall_time::WallTime;

/// The byte that a trace has in place of a request ID. No text starts with it.
const TRACE: u8 = 0xfe;

/// Builds the keys of the traces of one request ID and command, of which each use has one.
pub(crate) struct TraceKeys {
    prefix: Vec<u8>,
}

impl TraceKeys {
    /// Takes a `hash` of the ID and the command.
    pub(crate) fn new(entity: EntityKeys<'_>, hash: [u64; 2]) -> Self {
        // Half of it suffices: a collision only counts one use too many, which gives new keys.
        let suffix = [&[TRACE][..], &hash[0].to_be_bytes()].concat();
        let prefix = entity.request(&suffix);
        Self { prefix }
    }

    pub(crate) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns the key of the trace that expires at the wall time `expires_at`.
    pub(crate) fn expiring_at(&self, expires_at: WallTime) -> Vec<u8> {
        // Inverted, so that a scan finds the latest first.
        [&self.prefix[..], &(!expires_at.as_millis()).to_be_bytes()].concat()
    }

    /// Returns the keys of the traces that have not expired at the wall time `now`.
    pub(crate) fn valid_at(&self, now: WallTime) -> Range<Vec<u8>> {
        self.prefix.clone()..self.expiring_at(now)
    }

    pub(crate) fn decode_expiry(key: &[u8]) -> Result<WallTime, CodecError> {
        last_number(key).map(|inverted| WallTime::from_millis(!inverted))
    }

    /// Returns the [prefix](Self::prefix) of a key of an entity, if that is a key of a trace.
    pub(crate) fn prefix_of(key: &[u8]) -> Option<&[u8]> {
        let entity_end = key.iter().position(|byte| *byte == END)?;
        let tags = [END, REQUEST, TRACE];
        if !key[entity_end..].starts_with(&tags) {
            return None;
        }

        key.get(..entity_end + tags.len() + size_of::<u64>())
    }
}
