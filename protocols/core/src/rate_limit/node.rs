//! [`RateLimitNode`]: one node's part in a cluster-wide rate limit.

use std::collections::VecDeque;
use std::time::Duration;

use greenroom_machine::{Machine, NodeName};

use super::config::GlobalRateLimitConfig;
use super::message::{Body, Message, Request};
use super::peers::Peers;
use super::pool::Pool;
use super::{LEASE_DURATION, UNITS_PER_PERMIT};
use crate::config_error::ConfigError;

/// The number of renewals per heartbeat. Heartbeats go to all members, so they are less frequent.
const RENEWALS_PER_HEARTBEAT: u64 = 4;

/// How long a node relies on a report of the cluster's leader.
const LEADER_MEMORY: Duration = Duration::from_secs(3);

/// An input of a [`RateLimitNode`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The state of the local limiter. The host reports it every
    /// [`RENEW_INTERVAL`](super::RENEW_INTERVAL), after it has withdrawn the permits in excess of
    /// [`batch_size`](RateLimitNode::batch_size).
    Renew(Usage),
    /// A message from another node.
    Received(Message),
    /// The current members of the cluster.
    Members(Vec<NodeName>),
    /// This node has just confirmed that the given one leads the cluster. The host reports that
    /// at least once per second while the node [needs it](RateLimitNode::needs_leader).
    Leader(NodeName),
    /// This node is about to stop. It keeps working, but its share is not reserved once it stops.
    Leave,
}

/// The state of the local limiter, in permits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The cost of the admitted and rejected calls since the previous renewal.
    pub demand: u64,
    /// The permits that the host has just removed from the local limiter.
    pub withdrawn: u32,
    /// The permits that remain in the local limiter.
    pub available: u32,
}

/// An output of a [`RateLimitNode`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send the message to this member, at most once.
    Send(NodeName, Message),
    /// Add this many permits to the local limiter, and renew its lease for [`LEASE_DURATION`].
    Supply(u32),
}

/// The state machine that supplies one node's local limiter. See the [module](super).
#[derive(Debug, Clone)]
pub struct RateLimitNode {
    name: NodeName,
    config: GlobalRateLimitConfig,
    peers: Peers,
    pool: Pool,
    coordinator: NodeName,
    /// The cluster's leader, and when it was reported.
    leader: Option<(NodeName, Duration)>,
    is_leaving: bool,
    renewals: u64,
    renewed_at: Duration,
    /// The units that this node owns, and has not yet supplied or given to a pool.
    credit: u64,
    /// The remainder of the division that computes replenished units, so the rate does not drift.
    remainder: u128,
    /// The permits that recent calls suggest for the next batch.
    expected_demand: u32,
    /// The permits that the current batch still lacks.
    wanted: u32,
    outputs: VecDeque<Output>,
}

impl RateLimitNode {
    /// Creates the state machine of the node `name`, which knows of `members`, at time `now`.
    ///
    /// # Errors
    ///
    /// Returns the error of [`GlobalRateLimitConfig::validate`].
    pub fn new(
        name: NodeName,
        config: GlobalRateLimitConfig,
        members: Vec<NodeName>,
        now: Duration,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut node = Self {
            coordinator: name.clone(),
            name,
            config,
            peers: Peers::default(),
            pool: Pool::default(),
            leader: None,
            is_leaving: false,
            renewals: 0,
            renewed_at: now,
            credit: 0,
            remainder: 0,
            expected_demand: 0,
            wanted: 0,
            outputs: VecDeque::new(),
        };

        node.handle(now, Input::Members(members));

        // Without an initial batch, the first calls of a node would always be rejected.
        node.outputs.push_back(Output::Supply(node.reserve()));
        node.send_heartbeats();
        Ok(node)
    }

    /// Returns the number of permits that the local limiter should hold.
    #[must_use]
    pub fn batch_size(&self) -> u32 {
        let for_demand = self.expected_demand.saturating_add(self.config.max_cost);
        for_demand.max(self.reserve())
    }

    /// Returns the highest cost of a call that the local limiter should accept.
    #[must_use]
    pub const fn max_cost(&self) -> u32 {
        self.config.max_cost
    }

    /// Returns the number of nodes among which this node divides the limit.
    #[must_use]
    pub fn node_count(&self) -> u32 {
        (self.peers.share_count() + 1).max(self.config.min_nodes)
    }

    /// Returns the number of nodes, including this one, that were reachable at the last renewal.
    #[must_use]
    pub fn reachable_count(&self) -> usize {
        self.peers.reachable(self.renewed_at).count() + 1
    }

    /// Returns the coordinator of this node: the reachable node with the lowest name.
    #[must_use]
    pub const fn coordinator(&self) -> &NodeName {
        &self.coordinator
    }

    /// Returns whether a peer is silent, so that the cluster's leader must break the tie.
    #[must_use]
    pub fn needs_leader(&self) -> bool {
        self.peers.silent(self.renewed_at).next().is_some()
    }

    fn reaches_leader(&self, now: Duration) -> bool {
        self.leader.as_ref().is_some_and(|(leader, reported_at)| {
            let is_reachable = self.peers.members().contains(leader)
                && self.peers.silent(now).all(|peer| peer != leader);
            now < *reported_at + LEADER_MEMORY && (*leader == self.name || is_reachable)
        })
    }

    /// Divides the shares that are no longer reserved among the other nodes. Silence can be a crash
    /// or a partition, so only the side of the cluster's leader takes the shares of silent nodes.
    fn reclaim(&mut self, now: Duration) {
        // A node that has left the cluster no longer hears from the others. They are still running,
        // so it must not reclaim their shares.
        if self.is_leaving {
            return;
        }

        if self.reaches_leader(now) {
            self.peers.reclaim_all(now);
        } else {
            self.peers.reclaim_unused(now);
        }
    }

    /// Returns whether the other side of a partition may have taken this node's share. It has
    /// stopped hearing this node when this one stopped hearing it.
    fn may_have_lost_share(&self, now: Duration) -> bool {
        let can_be_taken = self.node_count() > self.config.min_nodes;
        can_be_taken && !self.is_leaving && self.peers.has_overdue(now)
    }

    /// Returns the batch size of an idle node. All reserves together take half of the burst.
    fn reserve(&self) -> u32 {
        (self.config.burst / 2 / self.node_count()).saturating_add(self.config.max_cost)
    }

    /// Credits this node's share of the limit for the time since the previous renewal.
    fn replenish(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.renewed_at).min(LEASE_DURATION);
        self.renewed_at = now;
        if self.may_have_lost_share(now) {
            return;
        }

        let per_period = u128::from(self.config.permits) * u128::from(UNITS_PER_PERMIT);
        let total =
            per_period * elapsed.as_nanos() / u128::from(self.node_count()) + self.remainder;
        let period = self.config.period.as_nanos();
        self.remainder = total % period;

        // A valid configuration replenishes at most twice its burst, so this fits.
        self.credit = self.credit.saturating_add((total / period) as u64);
    }

    fn renew(&mut self, now: Duration, usage: Usage) {
        self.reclaim(now);
        self.replenish(now);
        self.add_credit(usage.withdrawn);

        let lowest = self.peers.reachable(now).next();
        let coordinator = lowest.map_or(&self.name, |peer| peer.min(&self.name));
        self.coordinator = coordinator.clone();

        // The estimate decays quickly, so that a node does not hold permits that others need.
        let demand = u32::try_from(usage.demand.saturating_mul(2))
            .unwrap_or(u32::MAX)
            .max(self.expected_demand / 2);
        self.expected_demand = demand.min(self.config.burst.div_ceil(3));

        // The reserve needs no coordinator. Any more must come from the pool, which enforces the
        // burst.
        let room = self.reserve().saturating_sub(usage.available);
        let kept = (self.credit / UNITS_PER_PERMIT).min(room.into()) as u32;
        self.credit -= u64::from(kept) * UNITS_PER_PERMIT;
        self.outputs.push_back(Output::Supply(kept));

        let available = usage.available + kept;
        self.wanted = self.batch_size().saturating_sub(available);
        let surplus = if available < self.reserve() {
            0
        } else {
            std::mem::take(&mut self.credit)
        };

        let request = Request {
            sent_at: now,
            surplus,
            held: available.saturating_sub(self.config.max_cost),
            wanted: self.wanted,
        };
        self.send(now, self.coordinator.clone(), Body::Request(request));

        self.renewals += 1;
        if self.renewals.is_multiple_of(RENEWALS_PER_HEARTBEAT) {
            self.send_heartbeats();
        }
    }

    fn add_credit(&mut self, permits: u32) {
        let units = u64::from(permits) * UNITS_PER_PERMIT;
        self.credit = self.credit.saturating_add(units);
    }

    fn receive(&mut self, now: Duration, from: NodeName, body: Body) {
        match body {
            Body::Heartbeat => {}
            // Any node serves requests, because nodes need not agree on the coordinator.
            Body::Request(request) => {
                let burst = self.config.burst;
                let nodes = self.node_count();
                let permits = self.pool.serve(now, &from, request, burst, nodes);
                if permits > 0 {
                    let grant = Body::Grant {
                        permits,
                        requested_at: request.sent_at,
                    };
                    self.send(now, from, grant);
                }
            }
            Body::Grant {
                permits,
                requested_at,
            } => {
                // The coordinator counts a grant toward the burst only for the lease duration.
                let age = now.checked_sub(requested_at);
                if age.is_some_and(|age| age < LEASE_DURATION) {
                    // Delayed grants can arrive together, and exceed the batch size.
                    let accepted = permits.min(self.wanted);
                    self.wanted -= accepted;
                    self.add_credit(permits - accepted);
                    self.outputs.push_back(Output::Supply(accepted));
                }
            }
        }
    }

    fn send(&mut self, now: Duration, to: NodeName, body: Body) {
        if to == self.name {
            self.receive(now, to, body);
        } else {
            self.outputs.push_back(Output::Send(to, self.message(body)));
        }
    }

    fn send_heartbeats(&mut self) {
        let heartbeat = self.message(Body::Heartbeat);
        for member in self.peers.members() {
            self.outputs
                .push_back(Output::Send(member.clone(), heartbeat.clone()));
        }
    }

    fn message(&self, body: Body) -> Message {
        Message {
            from: self.name.clone(),
            is_leaving: self.is_leaving,
            body,
        }
    }
}

impl Machine for RateLimitNode {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Duration, input: Input) {
        match input {
            Input::Renew(usage) => self.renew(now, usage),
            Input::Received(message) if message.from == self.name => {}
            Input::Received(message) => {
                let reservation = (!message.is_leaving).then_some(self.config.reclaim_after);
                let is_tracked = self.peers.record(now, &message.from, reservation);
                if is_tracked {
                    self.receive(now, message.from, message.body);
                }
            }
            Input::Members(mut members) => {
                members.retain(|member| *member != self.name);
                self.peers.set_members(now, members);
            }
            Input::Leader(leader) => self.leader = Some((leader, now)),
            Input::Leave => {
                self.is_leaving = true;
                self.send_heartbeats();
            }
        }
    }

    /// Does nothing. Each renewal is an input, because it needs the state of the local limiter.
    fn handle_timeout(&mut self, _now: Duration) {}

    fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        None
    }
}
