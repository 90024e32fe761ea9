//! What a shard remembers so that a repeated call or message takes no second effect.

use std::time::Duration;

use super::Engine;
use crate::shard::state::{Ownership, Shard, StoredReply};
use crate::store::records::CallId;
use crate::wall_time::{Now, WallTime};
use crate::wire::{Command, Refusal};

impl Engine {
    /// Notes an attempt of a call, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(crate) fn check_call(
        &mut self,
        uptime: Duration,
        ownership: Ownership,
        command: &Command,
        remaining: Option<Duration>,
    ) -> Result<bool, Refusal> {
        self.shards
            .check_call(ownership, command, remaining, uptime)
    }

    /// Returns the reply that an attempt of `call` has stored.
    pub(crate) fn stored_reply(
        &self,
        ownership: Ownership,
        call: CallId,
    ) -> Result<StoredReply, Refusal> {
        self.shards.owned(ownership)?.stored_reply(call)
    }

    /// Deletes the calls that can no longer be resent, and ends the tails that are too old. Returns
    /// whether others remain, for which it must be called again without a wake-up.
    pub(crate) fn expire_calls(&mut self, now: Now) -> bool {
        for (ownership, deletion) in self.shards.expire_calls(now.uptime) {
            self.store(now, ownership, deletion);
        }

        let old = self
            .shards
            .values()
            .filter(|shard| shard.is_tail_old(now.uptime));
        let old: Vec<_> = old.map(Shard::ownership).collect();
        for ownership in old {
            self.checkpoint(now, ownership);
        }

        self.shards.values().any(Shard::can_expire)
    }

    /// Returns the latest time among the dedup records that the shard has removed.
    pub(crate) fn forgotten_until(
        &self,
        ownership: Ownership,
    ) -> Result<Option<WallTime>, Refusal> {
        Ok(self.shards.owned(ownership)?.feed().forgotten_until())
    }

    /// Notes that a dedup record with the time `since` is about to be removed.
    pub(crate) fn forget_until(
        &mut self,
        ownership: Ownership,
        since: WallTime,
    ) -> Result<(), Refusal> {
        self.shards.feed_mut(ownership)?.forget(since);
        Ok(())
    }
}
