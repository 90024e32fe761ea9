//! How shards are assigned, claimed, opened and lost.

use std::time::Duration;

use super::Engine;
use crate::effects::Wakeup;
use crate::shard::load::LoadedShard;
use crate::shard::state::{Ownership, Shard};
use crate::shard::table::Removed;
use crate::store::Owner;
use crate::wall_time::Now;
use crate::wire::{Refusal, not_owned};

/// The most shards in one claim.
const MAX_CLAIMS: usize = 1_000;

impl Engine {
    /// Removes the shards of `partition` that are no longer assigned to this node. `epochs` has the
    /// epoch of each shard that is. Returns the new ones, each with its epoch.
    ///
    /// A shard is kept while the lease is lapsed, because the lease may be renewed. Its entities
    /// handle nothing meanwhile, and the store fences its writes.
    pub(crate) fn on_routes(
        &mut self,
        partition: usize,
        epochs: &[Option<u64>],
    ) -> Vec<(u32, u64)> {
        let is_lost = |shard: &Shard| {
            let Ownership {
                shard: number,
                owner,
                ..
            } = shard.ownership();
            shard.partition() == partition && epochs[number as usize] != Some(owner.epoch)
        };
        self.remove_shards(is_lost, not_owned());

        // The engine does not know the leases, so it assumes that one has lapsed or been renewed.
        self.effects.wake(Wakeup::Availability);
        self.effects.wake(Wakeup::Projectors(partition));

        let assigned = (0..).zip(epochs);
        let assigned = assigned.filter_map(|(shard, epoch)| Some((shard, (*epoch)?)));
        let is_new = |&(shard, _): &(u32, u64)| {
            self.partition_of(shard) == partition && self.shards.get(shard).is_none()
        };
        assigned.filter(is_new).collect()
    }

    /// Adds the new shards of [`on_routes`](Self::on_routes) with their `owners`. Returns the
    /// claims for some of the shards of `partition` that are not open yet.
    pub(crate) fn assign(
        &mut self,
        partition: usize,
        owners: Vec<(u32, Owner)>,
    ) -> Vec<(u32, Owner)> {
        for (shard, owner) in owners {
            self.shards.assign(shard, partition, owner);
        }

        let claims = self.shards.claims(partition, MAX_CLAIMS);
        if claims.is_empty() {
            self.shards.end_claim(partition);
        }
        claims
    }

    /// Notes that `partition` owes an answer to a claim, which counts like an unacknowledged write.
    pub(crate) fn on_claims_sent(&mut self, uptime: Duration, partition: usize) {
        self.shards.begin_claim(partition, uptime);
    }

    pub(crate) fn on_claims_answered(&mut self, partition: usize) {
        self.shards.end_claim(partition);
    }

    /// Notes that the store has accepted `claim`. Reads then include its `sequence` writes.
    pub(crate) fn on_claimed(&mut self, claim: Ownership, sequence: u64) -> Result<(), Refusal> {
        self.shards.confirm_claim(claim, sequence)
    }

    pub(crate) fn on_open_failed(&mut self, claim: Ownership, error: &str) {
        self.shards.fail_claim(claim, error);
    }

    /// Opens a shard that has been loaded, and gives each table its part of it.
    pub(crate) fn open_shard(&mut self, now: Now, loaded: LoadedShard) -> Result<(), Refusal> {
        let LoadedShard {
            shard,
            messages,
            parked,
            retries,
            next_due,
            cursors,
        } = loaded;
        let ownership = shard.ownership();
        let partition = shard.partition();
        self.shards.open(shard)?;

        self.queues
            .open(ownership, partition, parked, retries, next_due);
        for (route, message) in messages {
            self.dispatch_stored(now, route, message);
        }

        self.tasks.open_shard(ownership);

        self.projections.open_shard(ownership.shard, cursors);
        self.on_feed_grown(now, ownership.shard);
        // Before the first trim, which must not overtake them.
        self.register_projections(now, ownership);
        self.wake_projectors(ownership.shard);
        Ok(())
    }

    /// Returns the current claim of `shard`, even if it is not open yet.
    pub(crate) fn ownership_of(&self, shard: u32) -> Option<Ownership> {
        self.shards.get(shard).map(Shard::ownership)
    }

    /// Fails if the shard has been lost or claimed again since `ownership` began.
    pub(crate) fn check_owned(&self, ownership: Ownership) -> Result<(), Refusal> {
        self.shards.owned(ownership).map(|_| ())
    }

    /// Forgets the shards that `is_lost` selects. Those who wait for their writes get `refusal`.
    pub(super) fn remove_shards(&mut self, is_lost: impl Fn(&Shard) -> bool, refusal: Refusal) {
        let Removed { shards, waiters } = self.shards.remove(is_lost);
        if shards.is_empty() {
            return;
        }
        self.effects.answer(waiters, &Err(refusal));

        let is_removed = |shard| shards.binary_search(&shard).is_ok();
        self.dispatcher.remove_shards(is_removed);
        self.tasks.remove_shards(is_removed, &mut self.effects);
        for &shard in &shards {
            self.queues.remove_shard(shard);
            self.projections.remove_shard(shard, &mut self.effects);
            // Its round no longer counts against the limit of the retries.
            self.wake_projectors(shard);
        }
    }
}
