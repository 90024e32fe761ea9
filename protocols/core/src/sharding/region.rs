//! [`ShardRegion`]: a node, and what it knows of who has which shard.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::ShardingConfig;
use super::message::{Handoff, HandoffPhase, HandoffStep, LeaseGrant, LeaseRenewal};
use super::shard_map::Owner;

/// A node that has shards, or asks those that have: it says again and again that it is there, and
/// relies on what it was told for as long as it may.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShardRegion<N> {
    local_id: N,
    config: ShardingConfig,
    owners: Vec<Option<Owner<N>>>,
    /// Until when it may rely on that.
    lease_expiry: Duration,
    /// Whether there may be something here that has to end then.
    holds_lease: bool,
    handoff: Option<Handoff>,
    has_eligible_owner: bool,
    /// What it says next.
    renewal: LeaseRenewal,
    /// The number of what it has said last, and when that was.
    last_sent: (u64, Duration),
    /// When it says something again.
    next_renewal: Duration,
    outputs: VecDeque<RegionOutput>,
}

/// What happens to a [`ShardRegion`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegionInput<N> {
    /// The leader has answered what has this number.
    Granted(u64, LeaseGrant<N>),
    /// Who was asked does not lead.
    NotLeader(u64),
    /// The node has done its part of a step.
    HandoffStepDone(HandoffStep),
    /// It bears so much from now on.
    SetWeight(u32),
}

/// What a [`ShardRegion`] wants done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegionOutput {
    /// Say this to whoever leads, under this number.
    RenewLease(u64, LeaseRenewal),
    /// Do this node's part of a move, and say so.
    Handoff(Handoff),
    /// End at once what is in any shard: another node may have it by now.
    Evict,
    /// Look again where shards are.
    RefreshRoutes,
}

impl<N: Clone + Ord> ShardRegion<N> {
    /// A node that begins to say that it is there. It has nothing yet.
    #[must_use]
    pub fn new(now: Duration, local_id: N, weight: u32, config: ShardingConfig) -> Self {
        let renewal = LeaseRenewal {
            shard_count: config.shard_count,
            lease_duration: config.lease_duration,
            weight,
            ..LeaseRenewal::default()
        };
        let mut region = Self {
            local_id,
            owners: vec![None; config.shard_count as usize],
            config,
            lease_expiry: Duration::ZERO,
            holds_lease: false,
            handoff: None,
            has_eligible_owner: true,
            renewal,
            last_sent: (0, Duration::ZERO),
            next_renewal: now,
            outputs: VecDeque::new(),
        };
        region.renew(now);
        region
    }

    /// Where to send what is for a shard: `None` while it is on its way, and when this node was not
    /// told for too long. Ask at each use: a node that has stood still knows that only when it
    /// looks at its clock.
    #[must_use]
    pub fn owner(&self, now: Duration, shard: u32) -> Option<&Owner<N>> {
        let is_known = now < self.lease_expiry && self.handoff_of(shard).is_none();
        self.last_owner(shard).filter(|_| is_known)
    }

    /// The epoch in which this node has a shard, if it has it. Of one that is on its way that is so
    /// until the node has given it up.
    #[must_use]
    pub fn owned_epoch(&self, now: Duration, shard: u32) -> Option<u64> {
        let owner = self
            .last_owner(shard)
            .filter(|owner| owner.node == self.local_id)?;
        let has_released = self
            .handoff_of(shard)
            .is_some_and(|handoff| self.has_released(handoff.step));
        (now < self.lease_expiry && !has_released).then_some(owner.epoch)
    }

    /// Who had a shard when this node was told last.
    #[must_use]
    pub fn last_owner(&self, shard: u32) -> Option<&Owner<N>> {
        self.owners.get(shard as usize)?.as_ref()
    }

    /// Whether it is of no use to wait any longer before the node leaves: it has nothing, or there
    /// is nobody who could have it, or it was not told for too long.
    #[must_use]
    pub fn can_leave(&self, now: Duration) -> bool {
        let owns_any = self
            .owners
            .iter()
            .flatten()
            .any(|owner| owner.node == self.local_id);
        !owns_any || !self.has_eligible_owner || now >= self.lease_expiry
    }

    fn handoff_of(&self, shard: u32) -> Option<&Handoff> {
        let handoff = self.handoff.as_ref();
        handoff.filter(|handoff| handoff.shards.binary_search(&shard).is_ok())
    }

    /// Until when the node may rely on what it knows.
    #[must_use]
    pub const fn lease_expiry(&self) -> Duration {
        self.lease_expiry
    }

    /// Whether it has given up what is on its way.
    fn has_released(&self, step: HandoffStep) -> bool {
        let drain = HandoffStep {
            phase: HandoffPhase::Drain,
            ..step
        };
        step.phase == HandoffPhase::Assign || self.renewal.completed_step >= Some(drain)
    }

    fn renew(&mut self, now: Duration) {
        self.last_sent = (self.last_sent.0 + 1, now);
        self.next_renewal = now + self.config.renewal_timeout();
        let renew = RegionOutput::RenewLease(self.last_sent.0, self.renewal.clone());
        self.outputs.push_back(renew);
    }

    /// Whether it was not told for too long, and finds that out now.
    fn check_lease_expiry(&mut self, now: Duration) -> bool {
        let has_expired = self.holds_lease && now >= self.lease_expiry;
        if has_expired {
            self.holds_lease = false;
            self.outputs.push_back(RegionOutput::Evict);
        }
        has_expired
    }

    fn handle_grant(&mut self, now: Duration, grant: LeaseGrant<N>) {
        let step = grant.handoff.as_ref().map(|handoff| handoff.step);
        let has_changed = grant.version != self.renewal.version || step != self.renewal.seen_step;
        let needs_refresh = has_changed
            || now >= self.lease_expiry
            || grant.has_eligible_owner != self.has_eligible_owner;
        self.lease_expiry = self.last_sent.1 + self.config.local_lease_duration();
        self.holds_lease = true;
        (self.renewal.version, self.renewal.seen_step) = (grant.version, step);
        for (node, shards) in grant.owners {
            for (shard, epoch) in shards {
                let node = node.clone();
                if let Some(owner) = self.owners.get_mut(shard as usize) {
                    *owner = Some(Owner { node, epoch });
                }
            }
        }
        (self.handoff, self.has_eligible_owner) = (grant.handoff, grant.has_eligible_owner);
        if has_changed {
            let handoff = self.handoff.clone();
            self.outputs.extend(handoff.map(RegionOutput::Handoff));
        }
        if needs_refresh {
            self.outputs.push_back(RegionOutput::RefreshRoutes);
        }
    }
}

impl<N: Clone + Ord> Machine for ShardRegion<N> {
    type Input = RegionInput<N>;
    type Output = RegionOutput;

    fn handle(&mut self, now: Duration, input: RegionInput<N>) {
        let has_expired = self.check_lease_expiry(now);
        match input {
            RegionInput::Granted(seq, grant) if seq == self.last_sent.0 => {
                // What is here has to end before anything counts again.
                if !has_expired {
                    self.handle_grant(now, grant);
                }
                self.renew(now);
            }
            // Somebody else may lead in a moment.
            RegionInput::NotLeader(seq) if seq == self.last_sent.0 => {
                self.next_renewal = self
                    .next_renewal
                    .min(now + self.config.rebalance_delay() / 2);
            }
            RegionInput::HandoffStepDone(step) => {
                self.renewal.completed_step = self.renewal.completed_step.max(Some(step));
                self.renew(now);
            }
            RegionInput::SetWeight(weight) => {
                self.renewal.weight = weight;
                self.renew(now);
            }
            RegionInput::Granted(..) | RegionInput::NotLeader(_) => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.check_lease_expiry(now);
        if now >= self.next_renewal {
            self.renew(now);
        }
    }

    fn poll_output(&mut self) -> Option<RegionOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let lease_expiry = self.holds_lease.then_some(self.lease_expiry);
        lease_expiry.into_iter().chain([self.next_renewal]).min()
    }
}
