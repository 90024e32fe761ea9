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

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::ShardingConfig;
use super::message::{Handoff, HandoffPhase, HandoffStep, LeaseGrant, LeaseRenewal};
use super::shard_map::{ShardMap, ShardMapCommand};
use super::{WeightedNode, rebalance};

/// The sans-I/O state machine that assigns shards to nodes. It runs on the leader of the replicated
/// log.
///
/// A shard is reassigned only after its owner has drained it or the owner's lease has expired.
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
    handoff: Option<ActiveHandoff<N>>,
    /// The number of handoffs started.
    handoff_seq: u64,
    /// The time of the next rebalance, if one is scheduled.
    rebalance_at: Option<Duration>,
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
}

#[derive(Debug, Clone)]
struct ActiveHandoff<N> {
    step: HandoffStep,
    targets: BTreeMap<u32, N>,
}

impl<N: Clone + Ord + Hash> ShardCoordinator<N> {
    /// Creates a coordinator for `epoch`, which it has just claimed in `shard_map`.
    #[must_use]
    pub fn new(now: Duration, epoch: u64, shard_map: ShardMap<N>, config: ShardingConfig) -> Self {
        // If no shard was ever assigned, there are no earlier leases to wait for.
        let is_first = shard_map.owners().is_empty();
        // The owners also need a whole lease of this coordinator's duration to find it.
        let longest_lease = shard_map.longest_lease().max(config.lease_duration);
        let previous_leases_expiry = now + longest_lease * u32::from(!is_first);
        let owners = shard_map.owners().iter().map(|owner| owner.node.clone());
        let initial_state = NodeState {
            lease_expiry: previous_leases_expiry,
            last_renewal: None,
            reply_deadline: None,
        };
        let mut coordinator = Self {
            epoch,
            nodes: owners.map(|node| (node, initial_state.clone())).collect(),
            shard_map,
            previous_leases_expiry,
            is_recording_lease: false,
            handoff: None,
            handoff_seq: 0,
            rebalance_at: Some(now + config.rebalance_delay()),
            outputs: VecDeque::new(),
            config,
        };
        coordinator.record_lease_if_due(now);
        coordinator
    }

    /// Returns whether the sender of `renewal` has this coordinator's configuration. Other renewals
    /// are ignored, because a node assumes that a grant has the duration that it asked for.
    #[must_use]
    pub fn accepts(&self, renewal: &LeaseRenewal) -> bool {
        renewal.shard_count == self.config.shard_count
            && renewal.lease_duration == self.config.lease_duration
    }

    /// Returns the coordinator's copy of the shard map.
    #[must_use]
    pub const fn shard_map(&self) -> &ShardMap<N> {
        &self.shard_map
    }

    /// Returns the configuration, which all nodes must share.
    #[must_use]
    pub const fn config(&self) -> &ShardingConfig {
        &self.config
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
        let previous = self
            .nodes
            .get(&node)
            .and_then(|state| state.last_renewal.as_ref());
        // Answer a node's first renewal immediately: it may have waited through a leader change.
        let reply_deadline = previous.map_or(now, |_| now + self.config.long_poll_timeout());
        if previous.map(|previous| previous.weight) != Some(renewal.weight) {
            let rebalance_at = now + self.config.rebalance_delay();
            self.rebalance_at.get_or_insert(rebalance_at);
        }
        let state = NodeState {
            // The node measures its lease from when it sent the renewal, so it expires earlier.
            lease_expiry: now + self.config.lease_duration,
            last_renewal: Some(renewal),
            reply_deadline: Some(reply_deadline),
        };
        self.nodes.insert(node, state);
    }

    fn handle_assigned(&mut self, now: Duration) {
        if let Some(ActiveHandoff { targets, .. }) = self.handoff.take() {
            let assigned = self
                .shard_map
                .apply(ShardMapCommand::Assign(self.epoch, targets));
            debug_assert!(assigned.is_ok(), "a committed assignment must apply");
        }
        // Nodes or weights may have changed during the handoff.
        self.rebalance_at = Some(now);
    }

    /// Returns when to record this coordinator's lease duration: at once if that raises the record,
    /// and after the longer leases have expired if it lowers it.
    fn record_lease_at(&self) -> Option<Duration> {
        match self
            .config
            .lease_duration
            .cmp(&self.shard_map.longest_lease())
        {
            _ if self.is_recording_lease => None,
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
        let before = self.nodes.len();
        self.nodes.retain(|_, node| now < node.lease_expiry);
        if self.nodes.len() < before {
            self.rebalance_at.get_or_insert(now);
            // Cancel the handoff so that it does not delay reassigning the expired node's shards.
            // The remaining moves are planned again afterwards.
            self.handoff
                .take_if(|handoff| handoff.step.phase != HandoffPhase::Assign);
        }
        while self.is_step_done() {
            self.advance_phase();
        }
        if self.handoff.is_none() && self.rebalance_at.is_some_and(|deadline| deadline <= now) {
            self.rebalance_at = None;
            self.start_rebalance(now);
        }
        if self.may_grant() {
            self.send_grants(now);
        }
    }

    /// Returns `true` if every involved node with a valid lease has completed the current handoff
    /// step.
    fn is_step_done(&self) -> bool {
        let Some(ActiveHandoff { step, targets }) = &self.handoff else {
            return false;
        };
        let is_involved = |node: &N| match step.phase {
            HandoffPhase::Buffer => true,
            HandoffPhase::Drain => targets.keys().any(|shard| self.owner(*shard) == Some(node)),
            HandoffPhase::Assign => false,
        };
        let is_done = |node: &NodeState| {
            node.last_renewal
                .as_ref()
                .is_some_and(|renewal| renewal.completed_step >= Some(*step))
        };
        step.phase != HandoffPhase::Assign
            && self
                .nodes
                .iter()
                .all(|(node, state)| !is_involved(node) || is_done(state))
    }

    fn advance_phase(&mut self) {
        let Some(ActiveHandoff { step, targets }) = &mut self.handoff else {
            return;
        };
        step.phase = match step.phase {
            HandoffPhase::Buffer => HandoffPhase::Drain,
            HandoffPhase::Drain | HandoffPhase::Assign => HandoffPhase::Assign,
        };
        if step.phase == HandoffPhase::Assign {
            // Shards whose target node has been lost stay with their current owner.
            targets.retain(|_, node| self.nodes.contains_key(node));
            let assign = ShardMapCommand::Assign(self.epoch, targets.clone());
            self.outputs.push_back(Output::Assign(assign));
        }
    }

    /// Computes the target assignment and starts a handoff for the shards that must move.
    fn start_rebalance(&mut self, now: Duration) {
        let members: Vec<_> = self.nodes().collect();
        let current = self
            .shard_map
            .owners()
            .iter()
            .map(|owner| owner.node.clone());
        let current: Vec<_> = current.collect();
        let assignment = rebalance(
            &members,
            self.config.shard_count,
            &current,
            self.config.hashing,
        );
        let changed = (0..)
            .zip(assignment)
            .filter(|(shard, target)| self.owner(*shard) != Some(target));
        let has_owner = |shard: u32| {
            self.owner(shard)
                .is_some_and(|owner| self.nodes.contains_key(owner))
        };
        let (moves, unowned): (BTreeMap<_, _>, BTreeMap<_, _>) =
            changed.partition(|(shard, _)| has_owner(*shard));
        if !unowned.is_empty() {
            // Assign unowned shards first. The other moves follow in the next rebalance.
            self.start_handoff(HandoffPhase::Assign, unowned);
        } else if !moves.is_empty() && now < self.previous_leases_expiry {
            self.rebalance_at = Some(self.previous_leases_expiry);
        } else if !moves.is_empty() {
            self.start_handoff(HandoffPhase::Buffer, moves);
        }
    }

    fn start_handoff(&mut self, phase: HandoffPhase, targets: BTreeMap<u32, N>) {
        self.handoff_seq += 1;
        let step = HandoffStep {
            coordinator_epoch: self.epoch,
            seq: self.handoff_seq,
            phase,
        };
        if phase == HandoffPhase::Assign {
            let assign = ShardMapCommand::Assign(self.epoch, targets.clone());
            self.outputs.push_back(Output::Assign(assign));
        }
        self.handoff = Some(ActiveHandoff { step, targets });
    }

    /// Answers each pending renewal for which there are changes or whose long poll has timed out.
    fn send_grants(&mut self, now: Duration) {
        let (version, step) = (
            self.shard_map.version(),
            self.handoff.as_ref().map(|handoff| handoff.step),
        );
        let has_eligible_owner = self.nodes().any(|member| member.weight > 0);
        for (name, node) in &mut self.nodes {
            let (Some(reply_deadline), Some(renewal)) = (node.reply_deadline, &node.last_renewal)
            else {
                continue;
            };
            let has_changes = renewal.version != version || renewal.seen_step != step;
            if !has_changes && now < reply_deadline {
                continue;
            }
            node.reply_deadline = None;
            let handoff = self.handoff.as_ref().map(|handoff| Handoff {
                step: handoff.step,
                shards: handoff.targets.keys().copied().collect(),
            });
            let grant = LeaseGrant {
                version,
                owners: self.shard_map.changes_since(renewal.version),
                handoff,
                has_eligible_owner,
            };
            self.outputs.push_back(Output::Grant(name.clone(), grant));
        }
    }

    fn owner(&self, shard: u32) -> Option<&N> {
        let owner = self.shard_map.owners().get(shard as usize);
        owner.map(|owner| &owner.node)
    }
}

impl<N: Clone + Ord + Hash> Machine for ShardCoordinator<N> {
    type Input = Input<N>;
    type Output = Output<N>;

    fn handle(&mut self, now: Duration, input: Input<N>) {
        match input {
            Input::RenewLease(_, renewal) if !self.accepts(&renewal) => {}
            Input::RenewLease(node, renewal) => self.handle_renewal(now, node, renewal),
            Input::Assigned => self.handle_assigned(now),
            Input::LeaseRecorded => self.handle_lease_recorded(),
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
        let nodes = self.nodes.values();
        let reply_deadline = |node: &NodeState| node.reply_deadline.filter(|_| self.may_grant());
        let nodes = nodes.flat_map(|node| [Some(node.lease_expiry), reply_deadline(node)]);
        let rebalance_at = self.rebalance_at.filter(|_| self.handoff.is_none());
        nodes
            .chain([rebalance_at, self.record_lease_at()])
            .flatten()
            .min()
    }
}
