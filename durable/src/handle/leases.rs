//! The checks that no other node can own a shard, which entities, sagas and workers share.

use std::sync::Arc;

use tokio::time::timeout_at;

use super::owned_shard::OwnedShard;
use super::shared_engine::SharedEngine;
use crate::effects::Wakeup;
use crate::shard::state::Ownership;
use crate::wire::{Refusal, not_owned};

impl SharedEngine {
    /// Returns the epoch of `shard`, provided that no other node can own it.
    pub(crate) fn leased_epoch(&self, shard: u32) -> Result<u64, Refusal> {
        let epoch = self.node.sharding.owned_epoch(self.name(), shard);
        epoch.ok_or_else(not_owned)
    }

    /// Waits until `shard` admits a request. Fails if it has no lease, or its store has failed.
    pub(crate) async fn enter(&self, shard: u32) -> Result<Ownership, Refusal> {
        loop {
            let changed = self.woken(Wakeup::Availability);
            if let Some(ownership) = self.try_enter(shard)? {
                return Ok(ownership);
            }
            changed.await;
        }
    }

    /// Like [`enter`](Self::enter), but waits for as long as that would fail.
    pub(crate) async fn wait_for_shard(self: &Arc<Self>, shard: u32) -> OwnedShard {
        loop {
            let changed = self.woken(Wakeup::Availability);
            if let Ok(Some(ownership)) = self.try_enter(shard) {
                return OwnedShard::new(self, ownership);
            }
            changed.await;
        }
    }

    fn try_enter(&self, shard: u32) -> Result<Option<Ownership>, Refusal> {
        let epoch = self.leased_epoch(shard)?;
        self.read(|engine| engine.try_enter(shard, epoch))
            .transpose()
    }
}

impl OwnedShard {
    /// Fails unless the lease under which the shard was claimed is still valid.
    pub(crate) fn check_lease(&self) -> Result<(), Refusal> {
        let epoch = self.engine.leased_epoch(self.ownership.shard)?;
        if epoch != self.ownership.owner.epoch {
            return Err(not_owned());
        }

        Ok(())
    }

    /// Waits until [`check_lease`](Self::check_lease) passes, which it never does after a move.
    pub(crate) async fn leased(&self) {
        loop {
            let changed = self.engine.node.sharding.routes_changed();
            if self.check_lease().is_ok() {
                return;
            }
            changed.await;
        }
    }

    /// Returns whether this node has lost the shard, or is asked to give it up.
    pub(crate) fn is_leaving(&self) -> bool {
        let sharding = &self.engine.node.sharding;
        let epoch = sharding.kept_epoch(self.engine.name(), self.ownership.shard);
        epoch != Some(self.ownership.owner.epoch)
    }

    /// Fails if the shard has been lost or claimed again.
    pub(crate) fn check_owned(&self) -> Result<(), Refusal> {
        self.engine
            .read(|engine| engine.check_owned(self.ownership))
    }

    /// Waits until one of these checks fails.
    pub(crate) async fn lost(&self) {
        loop {
            let changed = self.engine.woken(Wakeup::Availability);
            let expiry = self.engine.node.sharding.lease_expiry();
            if self.check_owned().is_err() || self.check_lease().is_err() {
                return;
            }

            // By then, the lease has usually been renewed.
            _ = timeout_at(expiry, changed).await;
        }
    }
}
