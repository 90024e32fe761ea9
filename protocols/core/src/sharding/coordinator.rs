//! [`ShardCoordinator`]: the leader, who gives shards to nodes.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use greenroom_machine::Machine;

use super::config::ShardingConfig;
use super::message::{Handoff, HandoffPhase, HandoffStep, LeaseGrant, LeaseRenewal};
use super::shard_map::{ShardMap, ShardMapCommand};
use super::{WeightedNode, rebalance};

/// Gives shards to the nodes that are there, as long as it leads: who has one has to be gone from
/// it, or not been heard for a lease, before another node gets it.
///
/// It begins with a [`Table`] in which it is the [latest leader](Change::Lead), and whoever drives
/// it hands out its grants only while the node leads the log. It remembers nothing: the next leader
/// waits as long as those before it may have promised anything.
#[doc(alias = "ClusterSharding", alias = "placement")]
#[derive(Debug, Clone)]
pub struct ShardCoordinator<N> {
    config: ShardingConfig,
    epoch: u64,
    shard_map: ShardMap<N>,
    /// Those that may rely on what they were told.
    nodes: BTreeMap<N, NodeState>,
    /// Until when there can be others, which the leader before has heard.
    previous_leases_expiry: Duration,
    handoff: Option<ActiveHandoff<N>>,
    /// How many moves it has begun.
    handoff_seq: u64,
    /// When it looks whether all is well spread.
    rebalance_at: Option<Duration>,
    outputs: VecDeque<Output<N>>,
}

/// What happens to an [`ShardCoordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<N> {
    /// A node says that it is there.
    RenewLease(N, LeaseRenewal),
    /// What was to be [assigned](Output::Assign) is, in the log.
    Assigned,
}

/// What an [`ShardCoordinator`] wants done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<N> {
    /// Answer this node.
    Grant(N, LeaseGrant<N>),
    /// Write this into the log. If that fails somebody else leads, or this one has to begin anew.
    Assign(ShardMapCommand<N>),
}

#[derive(Debug, Clone)]
struct NodeState {
    /// Until when it may rely on something, at the latest.
    lease_expiry: Duration,
    /// What it has said last; nothing yet to this leader.
    last_renewal: Option<LeaseRenewal>,
    /// Until when it is answered, also if there is nothing new; nothing if it waits for no answer.
    reply_deadline: Option<Duration>,
}

#[derive(Debug, Clone)]
struct ActiveHandoff<N> {
    step: HandoffStep,
    targets: BTreeMap<u32, N>,
}

impl<N: Clone + Ord + Hash> ShardCoordinator<N> {
    /// The leader of this number, who has just begun.
    #[must_use]
    pub fn new(now: Duration, epoch: u64, shard_map: ShardMap<N>, config: ShardingConfig) -> Self {
        // Before anybody had anything, nobody was promised any of it.
        let is_first = shard_map.owners().is_empty();
        let previous_leases_expiry = now + config.lease_duration * u32::from(!is_first);
        let owners = shard_map.owners().iter().map(|owner| owner.node.clone());
        let initial_state = NodeState {
            lease_expiry: previous_leases_expiry,
            last_renewal: None,
            reply_deadline: None,
        };
        Self {
            epoch,
            nodes: owners.map(|node| (node, initial_state.clone())).collect(),
            shard_map,
            previous_leases_expiry,
            handoff: None,
            handoff_seq: 0,
            rebalance_at: Some(now + config.rebalance_delay()),
            outputs: VecDeque::new(),
            config,
        }
    }

    /// The table, as it knows it.
    #[must_use]
    pub const fn shard_map(&self) -> &ShardMap<N> {
        &self.shard_map
    }

    /// What all nodes have to have.
    #[must_use]
    pub const fn config(&self) -> &ShardingConfig {
        &self.config
    }

    /// Those that are there, and what they bear.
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
        // One that had another leader before may have waited for long.
        let reply_deadline = previous.map_or(now, |_| now + self.config.long_poll_timeout());
        if previous.map(|previous| previous.weight) != Some(renewal.weight) {
            let rebalance_at = now + self.config.rebalance_delay();
            self.rebalance_at.get_or_insert(rebalance_at);
        }
        let state = NodeState {
            // The node counts from when it has said this, which was before now.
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
            debug_assert!(assigned.is_ok(), "the log has taken it");
        }
        // Something may have changed meanwhile.
        self.rebalance_at = Some(now);
    }

    fn advance(&mut self, now: Duration) {
        let before = self.nodes.len();
        self.nodes.retain(|_, node| now < node.lease_expiry);
        if self.nodes.len() < before {
            self.rebalance_at.get_or_insert(now);
            // What nobody has now does not wait for that; the rest begins anew.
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
        self.send_grants(now);
    }

    /// Whether all have done their part of a move. Who is not there any more has no part.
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
            // A node may have gone that was to get some: they stay where they were.
            targets.retain(|_, node| self.nodes.contains_key(node));
            let assign = ShardMapCommand::Assign(self.epoch, targets.clone());
            self.outputs.push_back(Output::Assign(assign));
        }
    }

    /// Looks who is to have what, and begins to move what has to.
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
            // The others have their turn after that.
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

    /// Answers those for whom there is something new, and those who have waited long enough.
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
            let moving = self.handoff.as_ref().map(|handoff| Handoff {
                step: handoff.step,
                shards: handoff.targets.keys().copied().collect(),
            });
            let grant = LeaseGrant {
                version,
                owners: self.shard_map.changes_since(renewal.version),
                handoff: moving,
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
            Input::RenewLease(node, renewal) => self.handle_renewal(now, node, renewal),
            Input::Assigned => self.handle_assigned(now),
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
        let nodes = nodes.flat_map(|node| [Some(node.lease_expiry), node.reply_deadline]);
        let rebalance_at = self.rebalance_at.filter(|_| self.handoff.is_none());
        nodes.flatten().chain(rebalance_at).min()
    }
}
