//! The shard region: a node's lease and its copy of the shard owners.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::{ShardingConfig, local_lease_duration, long_poll_timeout, renewal_timeout};
use super::message::{Intake, LeaseGrant, LeaseRenewal, OwnerChanges};
use super::pause::Pause;
use super::shard_map::Owner;
use crate::Health;

/// How long a release waits for others, so that a burst of them is reported in one renewal.
const RELEASE_DELAY: Duration = Duration::from_millis(1);

/// The sans-I/O state machine on each node that owns shards or routes to them. It keeps renewing
/// its lease with the coordinator, and trusts its copy of the shard owners only while the lease is
/// valid.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShardRegion<N> {
    local_id: N,
    config: ShardingConfig,
    /// The owners of each actor type, indexed by shard number.
    owners: BTreeMap<String, Vec<Option<Owner<N>>>>,
    /// The end of the region's lease, until which its copy of the shard owners can be trusted.
    lease_expiry: Duration,
    /// The duration of the latest lease, or the configured one before the first.
    lease_duration: Duration,
    has_healthy_node: bool,
    /// Whether local actors may exist that must be evicted when the lease expires.
    holds_lease: bool,
    /// The shards that the latest grant asks this node to release.
    moves: BTreeMap<String, BTreeSet<u32>>,
    /// The actor types whose shards no node can take.
    unhosted_types: BTreeSet<String>,
    live_nodes: Vec<(N, bool)>,
    /// `None` before the first grant.
    pause: Option<Pause>,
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
    /// The node now hosts this actor type, and can own its shards.
    Host(String),
    /// The node has stopped the actors of a shard and gives it up. Ignored unless the node owns
    /// the shard in `epoch`.
    Released {
        /// The actor type that the shard belongs to.
        actor_type: String,
        /// The shard number.
        shard: u32,
        /// The epoch in which the node owned the shard.
        epoch: u64,
    },
    /// Sets the node's capacity relative to other nodes, which determines its share of the shards.
    SetWeight(u32),
    /// Sets the node's health. The shards of an impaired node move to healthy ones.
    SetHealth(Health),
    /// Sets which shards the node may be given, unless it is closed.
    SetIntake(Intake),
}

/// An output of [`ShardRegion`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegionOutput {
    /// Send this renewal, with its sequence number, to the coordinator.
    RenewLease(u64, LeaseRenewal),
    /// Stop the actors of all local shards immediately. The lease has expired, so other nodes may
    /// own them.
    Evict,
    /// Look up shard owners and [moves](ShardRegion::is_moving) again. The owners, the moves, the
    /// pause or the unhosted actor types have changed, or the lease has become valid again.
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
            owners: BTreeMap::new(),
            lease_duration: config.lease_duration,
            has_healthy_node: false,
            config,
            lease_expiry: Duration::ZERO,
            holds_lease: false,
            moves: BTreeMap::new(),
            unhosted_types: BTreeSet::new(),
            live_nodes: Vec::new(),
            pause: None,
            renewal,
            last_seq: 0,
            unanswered: Vec::new(),
            next_renewal: now,
            outputs: VecDeque::new(),
        };

        region.renew(now);
        region
    }

    /// Returns the ownership epoch of `shard` if this node owns it and its lease is valid. The node
    /// owns a moving shard until it has released it.
    ///
    /// Call this for every use, with the current time: a paused node detects an expired lease only
    /// by reading its clock.
    #[must_use]
    pub fn owned_epoch(&self, now: Duration, actor_type: &str, shard: u32) -> Option<u64> {
        self.unreleased_epoch(actor_type, shard)
            .filter(|_| now < self.lease_expiry)
    }

    /// Returns the owner of `shard` according to the latest grant, even if the lease has expired or
    /// the owner has released the shard.
    #[must_use]
    pub fn last_owner(&self, actor_type: &str, shard: u32) -> Option<&Owner<N>> {
        self.owners.get(actor_type)?.get(shard as usize)?.as_ref()
    }

    /// Returns `true` if this node should stop the actors of `shard` and then report
    /// [`RegionInput::Released`]. A later grant can withdraw the move.
    #[must_use]
    pub fn is_moving(&self, actor_type: &str, shard: u32) -> bool {
        self.moves
            .get(actor_type)
            .is_some_and(|shards| shards.contains(&shard))
            && self.unreleased_epoch(actor_type, shard).is_some()
    }

    /// Returns `true` if this node has released `shard`, but is still its
    /// [last owner](Self::last_owner).
    #[must_use]
    pub fn has_released(&self, actor_type: &str, shard: u32) -> bool {
        self.last_owner(actor_type, shard).is_some_and(|owner| {
            owner.node == self.local_id && self.renewal.has_released(actor_type, shard, owner.epoch)
        })
    }

    /// Returns the [live nodes](LeaseGrant::live_nodes) of the latest grant that changed owners.
    #[must_use]
    pub fn live_nodes(&self) -> &[(N, bool)] {
        &self.live_nodes
    }

    /// Returns the pause of the latest grant, or `None` before the first.
    #[must_use]
    pub const fn pause(&self) -> Option<Pause> {
        self.pause
    }

    /// Returns the actor types whose owners are known.
    pub fn actor_types(&self) -> impl Iterator<Item = &str> {
        self.owners.keys().map(String::as_str)
    }

    /// Returns whether no node could take the shards of `actor_type`, as of the latest grant.
    #[must_use]
    pub fn is_unhosted(&self, actor_type: &str) -> bool {
        self.unhosted_types.contains(actor_type)
    }

    /// Returns `true` if the node need not wait for a handoff before leaving: no node can take any
    /// shard that the map still gives it, released or not, or its lease has expired.
    #[must_use]
    pub fn can_leave(&self, now: Duration) -> bool {
        let is_local = |owner: &Owner<N>| owner.node == self.local_id;
        now >= self.lease_expiry
            || self.owners.iter().all(|(actor_type, owners)| {
                self.unhosted_types.contains(actor_type) || !owners.iter().flatten().any(is_local)
            })
    }

    /// Returns the time at which the current lease expires.
    #[must_use]
    pub const fn lease_expiry(&self) -> Duration {
        self.lease_expiry
    }

    /// Returns the duration of the latest lease, or the configured one before the first.
    #[must_use]
    pub const fn lease_duration(&self) -> Duration {
        self.lease_duration
    }

    /// Returns whether any node was healthy, as of the latest grant.
    #[must_use]
    pub const fn has_healthy_node(&self) -> bool {
        self.has_healthy_node
    }

    /// Returns whether the last known owner of any shard satisfies `condition`. Ignores the
    /// [unhosted](Self::is_unhosted) types, whose owners have left.
    pub fn has_owner(&self, mut condition: impl FnMut(&N) -> bool) -> bool {
        self.owners
            .iter()
            .filter(|(actor_type, _)| !self.is_unhosted(actor_type))
            .flat_map(|(_, owners)| owners)
            .flatten()
            .any(|owner| condition(&owner.node))
    }

    /// Returns the epoch in which this node owns `shard`, unless it has released the shard.
    fn unreleased_epoch(&self, actor_type: &str, shard: u32) -> Option<u64> {
        let Owner { node, epoch } = self.last_owner(actor_type, shard)?;
        let is_owner =
            *node == self.local_id && !self.renewal.has_released(actor_type, shard, *epoch);
        is_owner.then_some(*epoch)
    }

    fn handle_released(&mut self, now: Duration, actor_type: String, shard: u32, epoch: u64) {
        if self.unreleased_epoch(&actor_type, shard) == Some(epoch) {
            let released = self.renewal.released.entry(actor_type).or_default();
            released.insert(shard, epoch);
            self.next_renewal = self.next_renewal.min(now + RELEASE_DELAY);
        }
    }

    fn renew(&mut self, now: Duration) {
        let lease = local_lease_duration(self.config.lease_duration);
        self.unanswered
            .retain(|(_, sent_at)| now < *sent_at + lease);

        self.last_seq += 1;
        self.unanswered.push((self.last_seq, now));
        self.next_renewal = now + renewal_timeout(self.lease_duration);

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
        let needs_refresh = grant.version != self.renewal.version
            || grant.moves != self.moves
            || grant.unhosted_types != self.unhosted_types
            || Some(grant.pause) != self.pause
            || !grant.owners.is_empty()
            || now >= self.lease_expiry;

        self.lease_duration = self.config.lease_duration.min(grant.lease_duration);
        self.lease_expiry = sent_at + local_lease_duration(self.lease_duration);
        self.has_healthy_node = grant.has_healthy_node;
        self.holds_lease = true;
        self.renewal.version = grant.version;
        self.renewal.seen_digest = grant.digest;
        self.moves = grant.moves;
        self.pause = Some(grant.pause);
        self.unhosted_types = grant.unhosted_types;

        if !grant.owners.is_empty() {
            self.live_nodes = grant.live_nodes;
            self.update_owners(grant.owners);
        }

        if needs_refresh {
            self.outputs.push_back(RegionOutput::RefreshRoutes);
        }
    }

    /// Records new owners, and forgets the releases that they supersede.
    fn update_owners(&mut self, changes: OwnerChanges<N>) {
        for (actor_type, changes) in changes {
            let released = self.renewal.released.get_mut(&actor_type);
            let owners = self.owners.entry(actor_type).or_default();
            owners.resize(self.config.shard_count as usize, None);

            for (node, shards) in changes {
                for (shard, epoch) in shards {
                    let node = node.clone();
                    if let Some(owner) = owners.get_mut(shard as usize) {
                        *owner = Some(Owner { node, epoch });
                    }
                }
            }

            if let Some(released) = released {
                released.retain(|shard, epoch| {
                    let owner = owners[*shard as usize].as_ref();
                    owner.is_some_and(|owner| owner.epoch <= *epoch)
                });
            }
        }

        self.renewal.released.retain(|_, shards| !shards.is_empty());
    }
}

impl<N: Clone + Ord> Machine for ShardRegion<N> {
    type Input = RegionInput<N>;
    type Output = RegionOutput;

    fn handle(&mut self, now: Duration, input: RegionInput<N>) {
        let has_expired = self.check_lease_expiry(now);
        match input {
            RegionInput::Granted(seq, grant) => {
                let Some(&(_, sent_at)) = self
                    .unanswered
                    .iter()
                    .find(|(sent_seq, _)| *sent_seq == seq)
                else {
                    return;
                };

                self.unanswered.clear();

                // After an expiry, local actors must be evicted before a grant is accepted.
                if !has_expired {
                    self.handle_grant(now, sent_at, grant);
                }

                self.renew(now);
            }
            // Retry soon, since another node may be about to become the leader.
            RegionInput::NotLeader(seq) if seq == self.last_seq => {
                let retry_at = now + long_poll_timeout(self.lease_duration) / 2;
                self.next_renewal = self.next_renewal.min(retry_at);
            }
            RegionInput::Host(actor_type) => {
                self.renewal.actor_types.insert(actor_type);
                self.renew(now);
            }
            RegionInput::Released {
                actor_type,
                shard,
                epoch,
            } => self.handle_released(now, actor_type, shard, epoch),
            // A change that was on its way must not undo the beginning of a shutdown.
            RegionInput::SetIntake(_) | RegionInput::SetWeight(1..)
                if self.renewal.intake == Intake::Closed => {}
            RegionInput::SetIntake(intake) => {
                self.renewal.intake = intake;
                self.renew(now);
            }
            RegionInput::SetWeight(weight) => {
                self.renewal.weight = weight;
                self.renew(now);
            }
            RegionInput::SetHealth(health) => {
                self.renewal.health = health;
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
        if self.holds_lease {
            Some(self.next_renewal.min(self.lease_expiry))
        } else {
            Some(self.next_renewal)
        }
    }
}
