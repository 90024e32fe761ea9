//! The reports of projections that hold up the erasure of a deleted entity's events.

use std::sync::Arc;

use super::Engine;
use crate::effects::Action;
use crate::shard::held_erasure::{HeldErasure, HoldCause};
use crate::shard::state::Ownership;
use crate::store::records::Trim;
use crate::wall_time::Now;

impl Engine {
    /// Reports the projections for which the due `trim` has waited too long, if it is an erasure.
    pub(super) fn report_held_erasure(&mut self, now: Now, ownership: Ownership, trim: &Trim) {
        if !trim.is_deletion {
            return;
        }
        let waited = now.wall.since(trim.time);

        let cursors = self.projections.cursors(ownership.shard);
        let holders = cursors.filter(|(_, cursor)| cursor.stored.offset < trim.offset);
        let holders = holders.map(|(name, cursor)| HeldErasure {
            projection: Arc::clone(name),
            cause: if !self.projections.is_running(name) {
                HoldCause::Absent
            } else if cursor.stored.is_paused {
                HoldCause::Paused
            } else if cursor.stored.error.is_some() {
                HoldCause::Failing
            } else {
                HoldCause::Behind
            },
        });

        // A node that has just started may be about to start the projection.
        let is_overdue = |held: &HeldErasure| match held.cause {
            HoldCause::Absent => waited.min(now.uptime) >= held.cause.grace(),
            _ => waited >= held.cause.grace(),
        };
        let overdue: Vec<_> = holders.filter(is_overdue).collect();

        for held in overdue {
            if held.cause == HoldCause::Absent {
                self.mark_absent(now, ownership, &held);
            }
            self.effects.push(Action::LogHeldErasure(held));
        }
    }

    /// Stores an error, because nothing else in a projection's status shows that it does not run.
    /// Its next round clears that.
    fn mark_absent(&mut self, now: Now, ownership: Ownership, held: &HeldErasure) {
        let name = &held.projection;
        if let Some(cursor) = self.projections.cursor_mut(ownership.shard, name)
            && cursor.stored.error.is_none()
        {
            cursor.stored.error = Some(format!(
                "a node does not run it, so deleted entities are not erased; {}",
                held.remedy(&self.settings.name)
            ));

            let commit = cursor.to_commit(name);
            self.store(now, ownership, commit);
        }
    }
}
