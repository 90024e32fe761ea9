//! The shard coordinator, which grants leases and assigns shards to nodes.
//!
//! # Design
//!
//! Shard ownership is replicated, but leases are held only in the leader's memory. Renewing them
//! through the log would cost one write per node per second. Only their longest duration is
//! replicated, because the next coordinator may be configured with a shorter one.
//!
//! Assignments are fenced by an epoch that the coordinator claims through the log. The Raft term
//! would not be enough, because a command that the old leader's node proposes is forwarded to the
//! new leader.
//!
//! The target owners of an actor type are computed when its hosts change, and are then kept.
//! Shards are released in any order, and computing the targets again after each batch could choose
//! other shards than those that are already stopping.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::{ShardingConfig, long_poll_timeout};
use super::hashing::hash;
use super::message::{Intake, LeaseGrant, LeaseRenewal};
use super::pause::Pause;
use super::rebalance::{Assignment, WeightedNode, rebalance_partitions};
use super::shard_map::{Owner, ShardMap, ShardMapCommand};
use crate::Health;

/// The sans-I/O state machine that assigns shards to nodes. It runs on the leader of the replicated
/// log.
///
/// A shard is reassigned only after its owner has released it or the owner's lease has expired.
/// A node that is not [healthy](Health) gets no more shards of a type than it has, and loses them
/// if it is impaired and a healthy node can take them. Its [`Intake`] can hold back further moves.
///
/// The coordinator starts from a [`ShardMap`] in which it holds the [latest
/// epoch](ShardMapCommand::ClaimCoordinator). The driver must deliver its grants only while the
/// node is the log's leader. Leases are not persisted: a new coordinator waits until all leases
/// that its predecessors may have granted have expired, for which it uses
/// [`ShardMap::longest_lease`].
#[doc(alias = "ClusterSharding", alias = "placement")]
#[derive(Debug, Clone)]
pub struct ShardCoordinator<N> {
    config: ShardingConfig,
    epoch: u64,
    shard_map: ShardMap<N>,
    /// The nodes whose leases may still be valid.
    nodes: BTreeMap<N, NodeState>,
    /// The time until which unknown nodes may hold leases from the previous coordinator.
    previous_leases_expiry: Duration,
    /// Whether an [`Output::RecordLease`] has not been committed yet.
    is_recording_lease: bool,
    /// Whether every live owner has renewed. That is certain at `previous_leases_expiry`.
    may_move: bool,
    /// Whether all owners had [exited](Self::end_leases) when this coordinator started.
    has_lost_all_owners: bool,
    /// The target owners of each actor type that some node can take.
    plans: BTreeMap<String, Plan<N>>,
    /// The actor types whose hosts may have changed, each with the time of its next rebalance.
    rebalance_at: BTreeMap<String, Duration>,
    /// Whether the owners must be compared with the plans again.
    needs_reconcile: bool,
    /// The new owners in the [`Output::Assign`] that has not been committed yet, if any.
    assigning: Option<Batch<N>>,
    /// The actor types in the shard map that no node can take.
    unhosted_types: BTreeSet<String>,
    outputs: VecDeque<Output<N>>,
}

/// An input to [`ShardCoordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<N> {
    /// A node requests a renewal of its lease.
    RenewLease(N, LeaseRenewal),
    /// The command from [`Output::Assign`] has been committed to the log.
    Assigned,
    /// The command from [`Output::RecordLease`] has been committed to the log.
    LeaseRecorded,
    /// An operator has changed the pause in the log. The next grants pass it on.
    PauseChanged(Pause),
}

/// An output of [`ShardCoordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<N> {
    /// Send this grant in reply to the node's renewal.
    Grant(N, LeaseGrant<N>),
    /// Propose this command to the log. If the proposal fails, either another node is the leader or
    /// this coordinator must be restarted.
    Assign(ShardMapCommand<N>),
    /// Propose this command like that of [`Assign`](Self::Assign), but only while this node is the
    /// leader. Otherwise, restart this coordinator: another one may be granting longer leases.
    RecordLease(ShardMapCommand<N>),
}

#[derive(Debug, Clone)]
struct NodeState {
    /// The latest time at which the node's lease can expire.
    lease_expiry: Duration,
    /// The node's latest renewal, or `None` if this coordinator has not received one.
    last_renewal: Option<LeaseRenewal>,
    /// The time at which to reply even if nothing has changed, or `None` if no renewal is pending.
    reply_deadline: Option<Duration>,
    /// Whether the uncommitted assignment takes a shard that the node has not released. The node's
    /// lease had expired, and a grant before the commit would let it run that shard again.
    is_losing_shards: bool,
    /// The shards that the node should release.
    moves: Moves,
    /// The [digest](LeaseGrant::digest) of the node's next grant.
    digest: u64,
}

impl NodeState {
    const fn new(lease_expiry: Duration) -> Self {
        Self {
            lease_expiry,
            last_renewal: None,
            reply_deadline: None,
            is_losing_shards: false,
            moves: Moves::new(),
            digest: 0,
        }
    }

    /// Returns the node's weight for `actor_type`, which is zero until the node has renewed.
    fn weight_for(&self, actor_type: &str) -> u32 {
        let renewal = self.last_renewal.as_ref();
        renewal.map_or(0, |renewal| renewal.weight_for(actor_type))
    }

    fn health(&self) -> Health {
        let renewal = self.last_renewal.as_ref();
        renewal.map_or(Health::Withdrawn, |renewal| renewal.health)
    }

    fn intake(&self) -> Intake {
        let renewal = self.last_renewal.as_ref();
        renewal.map_or(Intake::Closed, |renewal| renewal.intake)
    }

    fn update_digest(&mut self, unhosted_types: &BTreeSet<String>) {
        self.digest = if self.moves.is_empty() && unhosted_types.is_empty() {
            0
        } else {
            hash(&(&self.moves, unhosted_types))
        };
    }
}

/// Shard numbers by actor type.
type Moves = BTreeMap<String, BTreeSet<u32>>;

/// New owners by actor type and shard number.
type Batch<N> = BTreeMap<String, BTreeMap<u32, N>>;

/// The target owners of an actor type, and the hosts for which they were computed.
#[derive(Debug, Clone)]
struct Plan<N> {
    hosts: Vec<WeightedNode<N>>,
    targets: Assignment<N>,
    /// Whether every live owner had renewed by then.
    is_complete: bool,
}

impl<N: Clone + Ord + Hash> ShardCoordinator<N> {
    /// Creates a coordinator for `epoch`, which it has just claimed in `shard_map`.
    #[must_use]
    pub fn new(now: Duration, epoch: u64, shard_map: ShardMap<N>, config: ShardingConfig) -> Self {
        // If no shard was ever assigned, there are no earlier leases to wait for.
        let is_first = shard_map.actor_types().next().is_none();
        let previous_leases_expiry = if is_first {
            now
        } else {
            // The owners also need a whole lease of this coordinator's duration to find it.
            now + shard_map.longest_lease().max(config.lease_duration)
        };

        let owners: BTreeSet<_> = shard_map
            .actor_types()
            .flat_map(|actor_type| shard_map.owners(actor_type))
            .map(|owner| &owner.node)
            .collect();
        let nodes = owners
            .into_iter()
            .map(|node| (node.clone(), NodeState::new(previous_leases_expiry)))
            .collect();

        let mut coordinator = Self {
            epoch,
            nodes,
            shard_map,
            previous_leases_expiry,
            is_recording_lease: false,
            may_move: is_first,
            has_lost_all_owners: false,
            plans: BTreeMap::new(),
            rebalance_at: BTreeMap::new(),
            needs_reconcile: false,
            assigning: None,
            unhosted_types: BTreeSet::new(),
            outputs: VecDeque::new(),
            config,
        };

        coordinator.record_lease_if_due(now);
        coordinator
    }

    /// Ends the leases of the owners that `has_exited` selects. Call it before the first input, and
    /// only for processes that certainly no longer run.
    pub fn end_leases(&mut self, has_exited: impl Fn(&N) -> bool) {
        self.nodes.retain(|node, _| !has_exited(node));
        self.has_lost_all_owners = self.nodes.is_empty();
    }

    /// Returns whether the sender of `renewal` has this coordinator's number of shards. Other
    /// renewals are ignored.
    ///
    /// A renewal is also ignored if it has [too many](LeaseRenewal::MAX_ACTOR_TYPES) actor types
    /// or [too long](LeaseRenewal::MAX_ACTOR_TYPE_LEN) a name, because the names are replicated.
    #[must_use]
    pub fn accepts(&self, renewal: &LeaseRenewal) -> bool {
        let is_short = |name: &String| name.len() <= LeaseRenewal::MAX_ACTOR_TYPE_LEN;
        renewal.shard_count == self.config.shard_count
            && !renewal.lease_duration.is_zero()
            && renewal.actor_types.len() <= LeaseRenewal::MAX_ACTOR_TYPES
            && renewal.actor_types.iter().all(is_short)
    }

    /// Returns the coordinator's copy of the shard map.
    #[must_use]
    pub const fn shard_map(&self) -> &ShardMap<N> {
        &self.shard_map
    }

    /// Returns the configuration.
    #[must_use]
    pub const fn config(&self) -> &ShardingConfig {
        &self.config
    }

    /// Returns the nodes whose leases may still be valid, from any coordinator.
    pub fn live_nodes(&self) -> impl Iterator<Item = &N> {
        self.nodes.keys()
    }

    /// Returns the nodes that hold a lease from this coordinator, with their weights.
    pub fn nodes(&self) -> impl Iterator<Item = WeightedNode<N>> {
        self.nodes.iter().filter_map(|(node, state)| {
            let weight = state.last_renewal.as_ref()?.weight;
            let node = node.clone();
            Some(WeightedNode { node, weight })
        })
    }

    fn handle_renewal(&mut self, now: Duration, node: N, renewal: LeaseRenewal) {
        let is_losing_shards = self.is_losing_shards(&node, &renewal);
        if is_losing_shards {
            // The driver would send a grant from before the expiry as the reply to this renewal.
            self.outputs
                .retain(|output| !matches!(output, Output::Grant(to, _) if *to == node));
        }

        let state = self
            .nodes
            .entry(node)
            .or_insert_with(|| NodeState::new(now));
        let previous = state.last_renewal.take();

        // Answer a node's first renewal immediately: it may have waited through a leader change.
        let is_first = previous.is_none();
        let lease = self.config.lease_duration.min(renewal.lease_duration);
        let delay = if is_first {
            Duration::ZERO
        } else {
            long_poll_timeout(lease)
        };

        // A pending deadline stays, or a steady stream of releases would keep postponing the grant
        // until the node loses its lease.
        state.reply_deadline.get_or_insert(now + delay);

        // The node measures its lease from when it sent the renewal, so it expires earlier. It
        // keeps a longer one from the previous coordinator if the grant is lost.
        state.lease_expiry = state.lease_expiry.max(now + lease);
        state.is_losing_shards = is_losing_shards;

        let previous = previous.unwrap_or_default();
        if previous.released != renewal.released || previous.intake != renewal.intake {
            self.needs_reconcile = true;
        }

        let has_changed = is_first
            || previous.weight != renewal.weight
            || previous.health != renewal.health
            || previous.actor_types != renewal.actor_types;

        if has_changed {
            let rebalance_at = now + self.config.rebalance_delay();
            for name in previous.actor_types.union(&renewal.actor_types) {
                if previous.weight_for(name) != renewal.weight_for(name)
                    || previous.health != renewal.health
                {
                    // Like a failover, a restart does not wait for further hosts.
                    let is_restart = self.has_lost_all_owners
                        && !self.plans.contains_key(name)
                        && !self.shard_map.owners(name).is_empty();
                    self.rebalance_at
                        .entry(name.clone())
                        .or_insert(if is_restart { now } else { rebalance_at });
                }
            }
        }

        state.last_renewal = Some(renewal);
        if has_changed {
            self.needs_reconcile = true;
            self.update_unhosted_types();
        }
    }

    /// Returns whether the uncommitted assignment takes a shard from `node` that `renewal` does not
    /// report as released.
    fn is_losing_shards(&self, node: &N, renewal: &LeaseRenewal) -> bool {
        self.assigning.iter().flatten().any(|(name, shards)| {
            let owners = self.shard_map.owners(name);
            shards.keys().any(|shard| {
                owners.get(*shard as usize).is_some_and(|owner| {
                    owner.node == *node && !renewal.has_released(name, *shard, owner.epoch)
                })
            })
        })
    }

    fn handle_assigned(&mut self) {
        let Some(batch) = self.assigning.take() else {
            return;
        };

        let assigned = self
            .shard_map
            .apply(ShardMapCommand::Assign(self.epoch, batch));
        debug_assert!(assigned.is_ok(), "a committed assignment must apply");

        for node in self.nodes.values_mut() {
            node.is_losing_shards = false;
        }

        // The batch may have added a type whose hosts have been lost since.
        self.update_unhosted_types();
        self.needs_reconcile = true;
    }

    /// Returns when to record this coordinator's lease duration: at once if that raises the record,
    /// and after the longer leases have expired if it lowers it.
    fn record_lease_at(&self) -> Option<Duration> {
        if self.is_recording_lease {
            return None;
        }

        let recorded = self.shard_map.longest_lease();
        match self.config.lease_duration.cmp(&recorded) {
            Ordering::Equal => None,
            Ordering::Greater => Some(Duration::ZERO),
            Ordering::Less => Some(self.previous_leases_expiry),
        }
    }

    const fn record_lease_command(&self) -> ShardMapCommand<N> {
        ShardMapCommand::RecordLease(self.epoch, self.config.lease_duration)
    }

    fn record_lease_if_due(&mut self, now: Duration) {
        if self.record_lease_at().is_some_and(|at| at <= now) {
            self.is_recording_lease = true;
            let command = self.record_lease_command();
            self.outputs.push_back(Output::RecordLease(command));
        }
    }

    fn handle_lease_recorded(&mut self) {
        self.is_recording_lease = false;
        let recorded = self.shard_map.apply(self.record_lease_command());
        debug_assert!(recorded.is_ok(), "a committed command must apply");
    }

    /// Returns whether the next coordinator would wait for a lease that is granted now.
    fn may_grant(&self) -> bool {
        self.config.lease_duration <= self.shard_map.longest_lease()
    }

    fn advance(&mut self, now: Duration) {
        self.record_lease_if_due(now);

        let node_count = self.nodes.len();
        self.nodes.retain(|_, node| now < node.lease_expiry);
        let has_lost_nodes = self.nodes.len() < node_count;

        let have_all_renewed = || self.nodes.values().all(|node| node.last_renewal.is_some());
        let has_waited =
            !self.may_move && (now >= self.previous_leases_expiry || have_all_renewed());
        if has_waited {
            self.may_move = true;
        }

        if has_lost_nodes || has_waited {
            // Failover does not wait for further changes, and the first moves must not follow a
            // plan that lacks a node which renewed just now.
            let types = self
                .shard_map
                .actor_types()
                .chain(self.plans.keys().map(String::as_str));
            self.rebalance_at
                .extend(types.map(|name| (name.to_owned(), now)));
            self.update_unhosted_types();
        }

        if self.assigning.is_none() {
            let due: Vec<_> = self
                .rebalance_at
                .extract_if(.., |_, at| *at <= now)
                .collect();
            for (actor_type, _) in due {
                self.rebalance(actor_type);
                self.needs_reconcile = true;
            }

            if self.needs_reconcile {
                self.needs_reconcile = false;
                self.reconcile();
            }
        }

        if self.may_grant() {
            self.send_grants(now);
        }
    }

    fn update_unhosted_types(&mut self) {
        let is_hosted = |name: &str| self.nodes.values().any(|node| node.weight_for(name) > 0);
        let unhosted = self
            .shard_map
            .actor_types()
            // An owner that has not renewed yet may host the type.
            .filter(|name| self.may_move && !is_hosted(name));
        self.unhosted_types = unhosted.map(str::to_owned).collect();

        for node in self.nodes.values_mut() {
            node.update_digest(&self.unhosted_types);
        }
    }

    /// Returns the nodes that should own the shards of `actor_type`.
    fn hosts(&self, actor_type: &str) -> Vec<WeightedNode<N>> {
        let candidates = || {
            self.nodes
                .iter()
                .filter(|(_, state)| state.weight_for(actor_type) > 0)
        };
        let best = candidates().map(|(_, state)| state.health()).max();

        let plan = self.plans.get(actor_type);
        let owners = self.shard_map.owners(actor_type);
        let is_host = |node: &N| match plan.filter(|plan| plan.is_complete) {
            Some(plan) => plan.hosts.iter().any(|host| host.node == *node),
            None => owners.iter().any(|owner| owner.node == *node),
        };

        let stays = |(node, state): &(&N, &NodeState)| match state.health() {
            Health::Healthy => true,
            health => !best.is_some_and(|best| health.yields_to(best)) && is_host(node),
        };

        let mut hosts: Vec<_> = candidates().filter(stays).collect();
        if hosts.is_empty() {
            hosts.extend(candidates().filter(|(_, state)| Some(state.health()) == best));
        }

        let weighted = |(node, state): (&N, &NodeState)| WeightedNode {
            node: node.clone(),
            weight: state.weight_for(actor_type),
        };
        hosts.into_iter().map(weighted).collect()
    }

    /// Computes the target owners of `actor_type`, unless its hosts are those of the current plan.
    fn rebalance(&mut self, actor_type: String) {
        let hosts = self.hosts(&actor_type);
        let plan = self.plans.get(&actor_type);
        if hosts.is_empty() {
            self.plans.remove(&actor_type);
        } else if plan.is_none_or(|plan| plan.hosts != hosts) {
            // Released shards count as unowned, so that they move in preference to running ones.
            let owner_of = |shard: usize| {
                let owner = self.active_owner(&actor_type, shard as u32)?;
                Some(&owner.node)
            };

            let targets = rebalance_partitions(&hosts, &self.config, owner_of);
            let plan = Plan {
                hosts,
                targets,
                is_complete: self.may_move,
            };
            self.plans.insert(actor_type, plan);
        } else if let Some(plan) = self.plans.get_mut(&actor_type) {
            plan.is_complete = self.may_move;
        }
    }

    /// Returns the owner of `shard`, unless it has released the shard or its lease has expired.
    fn active_owner(&self, actor_type: &str, shard: u32) -> Option<&Owner<N>> {
        let owner = self.shard_map.owners(actor_type).get(shard as usize)?;
        let renewal = self.nodes.get(&owner.node)?.last_renewal.as_ref();
        let has_released =
            renewal.is_some_and(|renewal| renewal.has_released(actor_type, shard, owner.epoch));
        (!has_released).then_some(owner)
    }

    /// Assigns the unowned shards to their targets, and asks owners to release the shards whose
    /// target is another node.
    fn reconcile(&mut self) {
        let mut batch = Batch::new();
        let mut moves: BTreeMap<N, Moves> = BTreeMap::new();
        for (name, plan) in &self.plans {
            // An owner that is no host is leaving or impaired.
            let hosts = plan.hosts.iter().map(|host| &host.node);
            let is_open =
                |node: &&N| self.nodes.get(node).map(NodeState::intake) == Some(Intake::Open);
            let proven: BTreeSet<_> = hosts.filter(is_open).collect();

            let mut unowned = BTreeMap::new();
            for (shard, target) in (0..).zip(&plan.targets) {
                // A target that has stopped taking shards is replaced by the next rebalance. A new
                // type has no such target, since it is assigned as soon as it has a plan.
                let state = self
                    .nodes
                    .get(target)
                    .filter(|state| state.weight_for(name) > 0);
                let intake = state.map_or(Intake::Closed, NodeState::intake);
                if intake == Intake::Closed {
                    continue;
                }

                match self.active_owner(name, shard) {
                    Some(owner) if owner.node == *target || !self.may_move => {}
                    Some(owner) if intake == Intake::Probation && proven.contains(&owner.node) => {}
                    Some(owner) => {
                        let moves = moves.entry(owner.node.clone()).or_default();
                        moves.entry(name.clone()).or_default().insert(shard);
                    }
                    None => {
                        unowned.insert(shard, target.clone());
                    }
                }
            }

            if !unowned.is_empty() {
                batch.insert(name.clone(), unowned);
            }
        }

        for (name, node) in &mut self.nodes {
            node.moves = moves.remove(name).unwrap_or_default();
            node.update_digest(&self.unhosted_types);
        }

        if !batch.is_empty() {
            let assign = ShardMapCommand::Assign(self.epoch, batch.clone());
            self.outputs.push_back(Output::Assign(assign));
            self.assigning = Some(batch);
        }
    }

    /// Answers each pending renewal for which there are changes or whose long poll has timed out.
    fn send_grants(&mut self, now: Duration) {
        let version = self.shard_map.version();
        let mut grants = Vec::new();
        for (name, node) in &mut self.nodes {
            let Some(reply_deadline) = node.reply_deadline else {
                continue;
            };
            let Some(renewal) = &node.last_renewal else {
                continue;
            };

            let has_changes = renewal.version != version || renewal.seen_digest != node.digest;
            if node.is_losing_shards || (!has_changes && now < reply_deadline) {
                continue;
            }

            node.reply_deadline = None;
            let grant = LeaseGrant {
                lease_duration: self.config.lease_duration,
                has_healthy_node: false,
                version,
                owners: self.shard_map.changes_since(renewal.version),
                moves: node.moves.clone(),
                unhosted_types: self.unhosted_types.clone(),
                digest: node.digest,
                live_nodes: Vec::new(),
                pause: self.shard_map.pause(),
            };

            grants.push((name.clone(), grant));
        }

        let is_healthy = |node: &NodeState| node.health() == Health::Healthy;
        let has_healthy_node = !grants.is_empty() && self.nodes.values().any(is_healthy);
        for (name, mut grant) in grants {
            grant.has_healthy_node = has_healthy_node;
            if !grant.owners.is_empty() {
                grant.live_nodes = self
                    .nodes
                    .iter()
                    .map(|(node, state)| (node.clone(), state.health() == Health::Impaired))
                    .collect();
            }

            self.outputs.push_back(Output::Grant(name, grant));
        }
    }
}

impl<N: Clone + Ord + Hash> Machine for ShardCoordinator<N> {
    type Input = Input<N>;
    type Output = Output<N>;

    fn handle(&mut self, now: Duration, input: Input<N>) {
        match input {
            Input::RenewLease(_, renewal) if !self.accepts(&renewal) => {}
            Input::RenewLease(node, renewal) => self.handle_renewal(now, node, renewal),
            Input::Assigned => self.handle_assigned(),
            Input::LeaseRecorded => self.handle_lease_recorded(),
            Input::PauseChanged(pause) => self.shard_map.pause = pause,
        }

        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.advance(now);
    }

    fn poll_output(&mut self) -> Option<Output<N>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let reply_deadline = |node: &NodeState| {
            node.reply_deadline
                .filter(|_| self.may_grant() && !node.is_losing_shards)
        };
        let node_deadlines = self
            .nodes
            .values()
            .flat_map(|node| [Some(node.lease_expiry), reply_deadline(node)]);

        let rebalance_at = self
            .rebalance_at
            .values()
            .copied()
            .min()
            .filter(|_| self.assigning.is_none());
        let may_move_at = (!self.may_move).then_some(self.previous_leases_expiry);

        node_deadlines
            .chain([rebalance_at, may_move_at, self.record_lease_at()])
            .flatten()
            .min()
    }
}
