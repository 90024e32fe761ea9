//! How the revisions of an entity, which also number its events, continue after a restore.
//!
//! # Design
//!
//! The lost cluster has issued revisions that subscribers and read models still have. So each
//! cluster has a *floor*, like that of its fencing tokens. An entity whose stored revision is lower
//! counts as being at the floor, without a write, and its next change is the *jump* to the floor
//! plus 1. No event has the number of a floor.
//!
//! The numbers of events alone cannot tell a jump from events that are missing. So the jump of an
//! entity with events stores the revision that it starts from, unless that is the entity's last
//! deletion or 0. An entity that is created after a restore then needs no such record.

use greenroom_protocols::internal::{cluster_id_of, token_floor};

/// Returns the floor of the cluster that has issued a revision or an epoch.
pub(crate) fn floor_of(number: u64) -> u64 {
    token_floor(cluster_id_of(number))
}

/// Returns the floor before `number`, if that is the first revision after a jump.
pub(crate) fn jump_before(number: u64) -> Option<u64> {
    let floor = floor_of(number);
    (floor > 0 && number == floor + 1).then_some(floor)
}
