//! The shard region: a node's lease and its copy of the shard owners.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::ShardingConfig;
use super::message::{Handoff, HandoffPhase, HandoffStep, LeaseGrant, LeaseRenewal};
use super::shard_map::Owner;

/// The sans-I/O state machine on each node that owns shards or routes to them. It keeps renewing
/// its lease with the coordinator, and trusts its copy of the shard owners only while the lease is
/// valid.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShardRegion<N> {
    local_id: N,
    config: ShardingConfig,
    owners: Vec<Option<Owner<N>>>,
    /// The end of the region's lease, until which its copy of the shard owners can be trusted.
    lease_expiry: Duration,
    /// Whether local entities may exist that must be evicted when the lease expires.
    holds_lease: bool,
    handoff: Option<Handoff>,
    has_eligible_owner: bool,
    /// The next lease renewal request to send to the shard coordinator.
    renewal: LeaseRenewal,
    /// The sequence number of the latest renewal.
    last_seq: u64,
    /// The sequence numbers and send times of the renewals since the latest accepted grant.
    ///
    /// A grant for any of them is accepted, so that a slow coordinator does not cost the node its
    /// lease. One for an earlier renewal is not, because it may be older than the accepted grant.
    unanswered: Vec<(u64, Duration)>,
    /// The time at which to send another renewal if no grant has arrived.
    next_renewal: Duration,
    outputs: VecDeque<RegionOutput>,
}

/// An input to [`ShardRegion`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegionInput<N> {
    /// The coordinator granted the renewal with this sequence number.
    Granted(u64, LeaseGrant<N>),
    /// The recipient of the renewal with this sequence number is not the leader.
    NotLeader(u64),
    /// The node has completed its part of this handoff step.
    HandoffStepDone(HandoffStep),
    /// Sets the node's capacity relative to other nodes, which determines its share of the shards.
    SetWeight(u32),
}

/// An output of [`ShardRegion`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegionOutput {
    /// Send this renewal, with its sequence number, to the coordinator.
    RenewLease(u64, LeaseRenewal),
    /// Perform this node's part of the handoff step, then report [`RegionInput::HandoffStepDone`].
    Handoff(Handoff),
    /// Stop the entities of all local shards immediately. The lease has expired, so other nodes may
    /// own them.
    Evict,
    /// Look up shard owners again, because routing may have changed.
    RefreshRoutes,
}

impl<N: Clone + Ord> ShardRegion<N> {
    /// Creates a region that owns no shards, and queues its first lease renewal.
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
            last_seq: 0,
            unanswered: Vec::new(),
            next_renewal: now,
            outputs: VecDeque::new(),
        };
        region.renew(now);
        region
    }

    /// Returns the owner to route messages for `shard` to, or `None` if the owner is unknown, the
    /// shard is being handed off or the lease has expired.
    ///
    /// Call this for every use, with the current time: a paused node detects an expired lease only
    /// by reading its clock.
    #[must_use]
    pub fn owner(&self, now: Duration, shard: u32) -> Option<&Owner<N>> {
        let is_known = now < self.lease_expiry && self.handoff_of(shard).is_none();
        self.last_owner(shard).filter(|_| is_known)
    }

    /// Returns the ownership epoch of `shard` if this node owns it and its lease is valid. During a
    /// handoff, the node owns the shard until it has drained it.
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

    /// Returns the owner of `shard` according to the latest grant, even if the lease has expired.
    #[must_use]
    pub fn last_owner(&self, shard: u32) -> Option<&Owner<N>> {
        self.owners.get(shard as usize)?.as_ref()
    }

    /// Returns `true` if the node need not wait for a handoff before leaving: it owns no shards, no
    /// node can take them, or its lease has expired.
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

    /// Returns the time at which the current lease expires.
    #[must_use]
    pub const fn lease_expiry(&self) -> Duration {
        self.lease_expiry
    }

    /// Returns `true` if this node has given up the shards that the handoff of `step` moves: it has
    /// drained them, or they are already being reassigned.
    fn has_released(&self, step: HandoffStep) -> bool {
        let drain = HandoffStep {
            phase: HandoffPhase::Drain,
            ..step
        };
        step.phase == HandoffPhase::Assign || self.renewal.completed_step >= Some(drain)
    }

    fn renew(&mut self, now: Duration) {
        let lease = self.config.local_lease_duration();
        self.unanswered
            .retain(|(_, sent_at)| now < *sent_at + lease);
        self.last_seq += 1;
        self.unanswered.push((self.last_seq, now));
        self.next_renewal = now + self.config.renewal_timeout();
        let renew = RegionOutput::RenewLease(self.last_seq, self.renewal.clone());
        self.outputs.push_back(renew);
    }

    /// Emits `Evict` and returns `true` if the lease has expired since the last check.
    fn check_lease_expiry(&mut self, now: Duration) -> bool {
        let has_expired = self.holds_lease && now >= self.lease_expiry;
        if has_expired {
            self.holds_lease = false;
            self.outputs.push_back(RegionOutput::Evict);
        }
        has_expired
    }

    fn handle_grant(&mut self, now: Duration, sent_at: Duration, grant: LeaseGrant<N>) {
        let step = grant.handoff.as_ref().map(|handoff| handoff.step);
        let has_changed = grant.version != self.renewal.version || step != self.renewal.seen_step;
        let needs_refresh = has_changed
            || now >= self.lease_expiry
            || grant.has_eligible_owner != self.has_eligible_owner;
        self.lease_expiry = sent_at + self.config.local_lease_duration();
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
            RegionInput::Granted(seq, grant) => {
                let Some(&(_, sent_at)) = self.unanswered.iter().find(|(it, _)| *it == seq) else {
                    return;
                };
                self.unanswered.clear();
                // After an expiry, local entities must be evicted before a grant is accepted.
                if !has_expired {
                    self.handle_grant(now, sent_at, grant);
                }
                self.renew(now);
            }
            // Retry soon, since another node may be about to become the leader.
            RegionInput::NotLeader(seq) if seq == self.last_seq => {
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
            RegionInput::NotLeader(_) => {}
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
