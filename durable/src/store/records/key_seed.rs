//! [`KeySeed`]: what the idempotency key of a task follows from.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::codec::digest;
use super::encode;
use super::position::MessageId;
use crate::wall_time::WallTime;

/// Identifies a command, or something that it has started, by its cause. If a restore makes the
/// cause happen again, the seed is the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySeed {
    pub(crate) hash: [u64; 2],
    /// The earliest wall time at which any cluster can have done the work.
    pub(crate) earliest: WallTime,
}

impl KeySeed {
    /// For how long after its retention a request ID or a saga ID leaves a trace, which gives its
    /// next use another seed. It covers an ID that is used every year, such as the name of a month.
    pub(crate) const TRACE_LIFETIME: Duration = Duration::from_hours(400 * 24);

    /// Returns the seed of a cause that `identity` tells from all others.
    pub(crate) fn new(identity: &impl Serialize, earliest: WallTime) -> Self {
        let hash = digest(&encode(identity));
        Self { hash, earliest }
    }

    /// Returns the seed of the task, message or timer `id` of an entity.
    pub(crate) fn of_id(entity_type: &str, key: &str, id: MessageId, earliest: WallTime) -> Self {
        Self::new(&("id", entity_type, key, id), earliest)
    }

    /// Returns the seed of the tick that follows this one after `ticks` periods, which take
    /// `delay`.
    pub(crate) fn after_ticks(self, ticks: u64, delay: Duration) -> Self {
        let [high, low] = self.hash;
        Self {
            hash: [high, low.wrapping_add(ticks)],
            earliest: self.earliest + delay,
        }
    }

    /// Returns what the keys of a saga with this start follow from. A saga from format 1 has none,
    /// and keeps the keys with its number. Its migration has cleared half of the hash.
    pub(crate) fn cause(self) -> Option<[u64; 2]> {
        (self.hash[0] != 0).then_some(self.hash)
    }

    /// Returns the seed of a consequence that `identity` tells from the others of this cause.
    pub(crate) fn child(self, identity: &impl Serialize) -> Self {
        Self::new(&(self.hash, identity), self.earliest)
    }
}
