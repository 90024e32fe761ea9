//! The [`Gossip`] state machine and its inputs, outputs and events.
//!
//! # Design
//!
//! A node that has been quiet for a gossip interval forwards a new update immediately, which needs
//! no more messages than waiting for the next round. If every hop waited, refutations would arrive
//! late, and healthy members would be declared down and have to rejoin.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration, NodeName, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;

use super::config::GossipConfig;
use super::dissemination::UpdateQueue;
use super::down_event_batch::DownEventBatch;
use super::inbox::Inbox;
use super::local_health::LocalHealth;
use super::member::{Member, MemberId, MemberState};
use super::member_table::{LOCAL_INDEX, MemberTable};
use super::message::{Body, BroadcastPayload, DecodeError, Message, PROTOCOL_VERSION, Update};
use super::metadata::Metadata;
use super::outbox::Outbox;
use super::phi_accrual::PhiAccrual;
use super::probe::Prober;
use super::ring::{NEIGHBORS_PER_SIDE, Neighbors};
use super::stats::GossipStats;
use super::sweep::Sweep;
use crate::config_error::ConfigError;

/// An input to [`Gossip`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<A> {
    /// Starts the protocol and joins a cluster through these seed addresses, which may include the
    /// node's own. Without seeds, the node waits to be contacted.
    Join(Vec<A>),
    /// A message was received.
    Received {
        /// The sender's reply address.
        from: A,
        /// The decoded message.
        message: Message<A>,
    },
    /// Received bytes could not be decoded as a message.
    Malformed {
        /// The sender's address.
        from: A,
        /// The decoding error.
        error: DecodeError,
    },
    /// Replaces the local member's metadata and disseminates the change.
    SetMetadata(Metadata),
    /// Broadcasts the payload to all other members. See [`Gossip::pending_broadcasts`].
    Broadcast(BroadcastPayload),
    /// Reports that the application has taken this many more
    /// [broadcasts](MembershipEvent::BroadcastReceived). Their senders wait for that.
    BroadcastsHandled(usize),
    /// Leaves the cluster gracefully, after waiting up to 5 s for the pending broadcasts.
    Leave,
    /// Reports that the member of this generation, which caused a [name
    /// conflict](MembershipEvent::NameConflict), is not running, so this node rejoins with a later
    /// generation. Ignored unless a name conflict stopped this node.
    Reclaim(NodeGeneration),
    /// Replaces the seed addresses, and contacts up to `fanout` of the new ones at once. No member
    /// is removed.
    SetSeeds(Vec<A>),
}

/// An output of [`Gossip`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<A> {
    /// A message to send to the given address.
    Send(A, Message<A>),
    /// An event to report to the application.
    Event(MembershipEvent<A>),
}

/// A membership event. Member state changes are reported for peers only, never for the local node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MembershipEvent<A = String> {
    /// A new member joined, or a known node returned with a new generation.
    Joined(Arc<Member<A>>),
    /// A member changed its metadata, or has rejoined with a new generation although this node had
    /// never lost it.
    Updated(Arc<Member<A>>),
    /// A member failed a probe and is suspected.
    Suspect(Arc<Member<A>>),
    /// A suspected member refuted the suspicion.
    Refuted(Arc<Member<A>>),
    /// These members were declared down. Concurrent failures are batched into one event.
    Down(Vec<Arc<Member<A>>>),
    /// A member left gracefully.
    Left(Arc<Member<A>>),
    /// A broadcast from the given member was received.
    BroadcastReceived(MemberId, BroadcastPayload),
    /// The cluster declared this node down, and the node is rejoining with the given new
    /// generation.
    Rejoining(MemberId),
    /// The node at this address refused this node, or was refused by it, for the given reason.
    Refused(A, String),
    /// Bytes received from this address could not be decoded, for the given reason.
    Malformed(A, String),
    /// Another node has the same name and a later generation. This node is no longer a member.
    NameConflict(Arc<Member<A>>),
    /// This node has finished announcing its graceful leave.
    LeaveCompleted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    ProbeInterval,
    ProbeTimeout,
    SweepRetry,
    SweepBatch,
    /// The time until which a node that nobody answers suspects nobody for that.
    Isolation,
    Gossip,
    ResendBroadcasts,
    /// The time until which a leave waits for the pending broadcasts.
    Leave,
    Reconnect,
    QuickReconnect,
    /// The time until which reconnecting includes the members that a rejoin has discarded.
    FormerMembers,
    FlushDownEvents,
    Relay(u32),
    Suspicion(u32),
    /// The suspect at this index is asked whether it has refuted the suspicion.
    LastCall(u32),
    Tombstone(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Active,
    Leaving,
    Stopped,
}

/// The sans-I/O state machine for SWIM membership and failure detection on one node.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_machine::{Machine, NodeGeneration};
/// use greenroom_protocols_core::gossip::{
///     Gossip, GossipConfig, Input, Member, MemberId, Metadata, Output,
/// };
/// use rand_chacha::ChaCha8Rng;
/// use rand_core::SeedableRng;
///
/// let node = |name: &str, address: u64| {
///     let generation = NodeGeneration::new(1_000, 0, 7);
///     let id = MemberId { name: name.parse().unwrap(), generation };
///     let member = Member { id, address, metadata: Metadata::default() };
///     Gossip::new(member, GossipConfig::default(), ChaCha8Rng::seed_from_u64(address)).unwrap()
/// };
/// let mut nodes = [node("a", 0), node("b", 1)];
/// nodes[0].handle(Duration::ZERO, Input::Join(vec![1]));
///
/// // Deliver every message immediately.
/// while let Some((from, (to, message))) = nodes.iter_mut().find_map(|node| {
///     let from = node.local_member().address;
///     std::iter::from_fn(|| node.poll_output()).find_map(|output| match output {
///         Output::Send(to, message) => Some((from, (to, message))),
///         Output::Event(_) => None,
///     })
/// }) {
///     nodes[to as usize].handle(Duration::ZERO, Input::Received { from, message });
/// }
/// assert_eq!(nodes[1].members().count(), 2);
/// ```
#[doc(
    alias = "SWIM",
    alias = "Lifeguard",
    alias = "memberlist",
    alias = "failure detector"
)]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Gossip<A> {
    pub(super) config: GossipConfig,
    cluster_name: Arc<str>,
    pub(super) rng: SeededRng,
    pub(super) table: MemberTable<A>,
    pub(super) updates: UpdateQueue,
    pub(super) outbox: Outbox,
    pub(super) inbox: Inbox<A>,
    pub(super) neighbors: Neighbors,
    pub(super) prober: Prober<A>,
    pub(super) sweep: Option<Sweep>,
    /// When the last message of a member arrived.
    pub(super) last_heard_at: Duration,
    /// The number of confirmations from which the timers of the suspicions were computed.
    pub(super) expected_confirmations: usize,
    /// The members that were declared down in the last minutes, each with the time of that.
    pub(super) recently_down: Vec<(Duration, MemberId)>,
    pub(super) pending_down: DownEventBatch<A>,
    pub(super) health: LocalHealth,
    /// The seed addresses, each with the table index of the last member seen at that address.
    pub(super) seeds: Vec<(A, u32)>,
    /// Addresses of members known to previous generations of this node.
    pub(super) rejoin_addresses: Vec<A>,
    pub(super) timers: Timers<Timer>,
    /// The peer that declared this node down, and the number of this node's probes acked since.
    /// Enough acks show that the rest of the cluster disagrees with that peer.
    pub(super) declared_down_by: Option<(NodeName, u32)>,
    pub(super) phase: Phase,
    pub(super) stats: GossipStats,
    outputs: VecDeque<Output<A>>,
}

impl<A: Clone + Eq> Gossip<A> {
    /// Creates a node that knows no other members. All randomness comes from `rng`.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if `config` is invalid.
    pub fn new(
        local_member: Member<A>,
        config: GossipConfig,
        rng: ChaCha8Rng,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut rng = SeededRng::from(rng);
        Ok(Self {
            cluster_name: config.cluster_name.as_str().into(),
            config,
            // A random initial sequence number keeps acks for an earlier generation from matching.
            prober: Prober::new(rng.next_u32()),
            outbox: Outbox::new(rng.next_u64()),
            rng,
            table: MemberTable::new(local_member),
            updates: UpdateQueue::default(),
            inbox: Inbox::new(),
            neighbors: Neighbors::default(),
            sweep: None,
            last_heard_at: Duration::ZERO,
            expected_confirmations: 0,
            recently_down: Vec::new(),
            pending_down: DownEventBatch::default(),
            health: LocalHealth::default(),
            seeds: Vec::new(),
            rejoin_addresses: Vec::new(),
            timers: Timers::new(),
            declared_down_by: None,
            phase: Phase::Active,
            stats: GossipStats::default(),
            outputs: VecDeque::new(),
        })
    }

    /// Adds `members` to the initial view, as if the node had long been in the cluster. They are
    /// not gossiped and produce no events.
    #[must_use]
    pub fn with_members(mut self, members: impl IntoIterator<Item = Arc<Member<A>>>) -> Self {
        for member in members {
            if self.table.find(&member.id.name).is_none() {
                self.add_member(Duration::ZERO, member, 0);
            }
        }

        self
    }

    /// Returns the local member as it is advertised to peers.
    #[must_use]
    pub fn local_member(&self) -> &Member<A> {
        &self.table.local().member
    }

    /// Returns the alive and suspected members, including the local one, ordered by name.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member<A>>> {
        self.table
            .iter()
            .filter(|entry| entry.state().is_active())
            .map(|entry| &entry.member)
    }

    /// Returns the state of the member `name`, or `None` if it is unknown.
    #[must_use]
    pub fn state(&self, name: &NodeName) -> Option<MemberState> {
        Some(self.table.get(self.table.find(name)?).state())
    }

    /// Returns the phi accrual suspicion level of the member `name`, or `None` if it is unknown.
    ///
    /// Phi is estimated from message arrival times. A value of 1 means that a live member would be
    /// silent for this long 1 time in 10, a value of 2 means 1 time in 100, and so on. It is for
    /// monitoring only and does not affect failure detection. It is 0 for an alive member that this
    /// node does not probe, because no message is expected from that.
    #[must_use]
    pub fn phi(&self, now: Duration, name: &NodeName) -> Option<f64> {
        let index = self.table.find(name)?;
        let entry = self.table.get(index);
        let is_expected = self.neighbors.contains(index) || entry.state() != MemberState::Alive;
        Some(if is_expected {
            entry.phi_accrual.phi(now)
        } else {
            0.0
        })
    }

    /// Returns the incarnation of the member `name`, or `None` if it is unknown. The incarnation
    /// increases with each refutation and metadata change.
    #[must_use]
    pub fn incarnation(&self, name: &NodeName) -> Option<u32> {
        Some(self.table.get(self.table.find(name)?).incarnation)
    }

    /// Returns Lifeguard's local health multiplier, from 1 (healthy) to 9. It scales this node's
    /// probe interval and probe timeout.
    #[must_use]
    pub const fn local_health_multiplier(&self) -> u32 {
        self.health.multiplier()
    }

    /// Returns the protocol counters of this node.
    #[must_use]
    pub const fn stats(&self) -> GossipStats {
        self.stats
    }

    /// Adds an alive member to the table, and returns its index.
    pub(super) fn add_member(
        &mut self,
        now: Duration,
        member: Arc<Member<A>>,
        incarnation: u32,
    ) -> u32 {
        let phi_accrual = self.new_phi_accrual(now);
        let index = self.table.add(member, incarnation, phi_accrual);
        self.neighbors.mark_outdated();
        self.outbox.record_peer(now);
        self.match_seed(index);
        index
    }

    /// Replaces the seeds, and returns the previous ones.
    pub(super) fn replace_seeds(&mut self, seeds: Vec<A>) -> Vec<(A, u32)> {
        let seeds = seeds.into_iter().map(|seed| (seed, LOCAL_INDEX)).collect();
        let previous = std::mem::replace(&mut self.seeds, seeds);
        for index in 0..self.table.slot_count() {
            self.match_seed(index);
        }

        previous
    }

    /// Associates the member at `index` with the seed that has the same address, if any.
    pub(super) fn match_seed(&mut self, index: u32) {
        let address = &self.table.get(index).member.address;
        if let Some((_, seed_index)) = self.seeds.iter_mut().find(|(seed, _)| seed == address) {
            *seed_index = index;
        }
    }

    /// Creates the phi estimator for a new member. In each probe interval a node probes one member
    /// and is probed by one on average, which gives the initial mean interval.
    pub(super) fn new_phi_accrual(&self, now: Duration) -> PhiAccrual {
        let intervals = self
            .table
            .active_count()
            .div_ceil(2)
            .min(NEIGHBORS_PER_SIDE);
        PhiAccrual::new(now, self.config.probe_interval * intervals as u32)
    }

    pub(super) fn emit(&mut self, event: MembershipEvent<A>) {
        self.push_output(Output::Event(event));
    }

    fn push_output(&mut self, output: Output<A>) {
        if self.phase != Phase::Stopped {
            self.outputs.push_back(output);
        }
    }

    /// Sends `body` with piggybacked updates from the queue.
    pub(super) fn send(&mut self, to: A, body: Body<A>) {
        let table = &self.table;
        let retransmit_limit = self.config.retransmit_limit(self.table.active_count());
        let max_bytes = self.config.max_piggyback_bytes;
        let updates = self.updates.take(max_bytes, retransmit_limit, |index| {
            table.get(index).to_update()
        });
        self.send_with_updates(to, body, updates);
    }

    /// Sends `body` with only `updates` piggybacked, taking none from the queue.
    pub(super) fn send_with_updates(&mut self, to: A, body: Body<A>, updates: Vec<Update<A>>) {
        let message = Message {
            version: PROTOCOL_VERSION,
            cluster: Arc::clone(&self.cluster_name),
            from: self.local_member().id.clone(),
            body,
            updates,
        };
        self.push_output(Output::Send(to, message));
    }

    /// Queues the current state of the member at `index` for gossip.
    pub(super) fn disseminate(&mut self, now: Duration, index: u32) {
        self.updates.push(index);
        self.schedule_gossip(now);
    }

    /// Schedules an immediate gossip round unless one is already scheduled. An update then reaches
    /// most members in a few network hops instead of as many gossip intervals.
    pub(super) fn schedule_gossip(&mut self, now: Duration) {
        if self.timers.get(&Timer::Gossip).is_none() {
            self.timers.set(Timer::Gossip, now);
        }
    }

    /// Emits `event` and stops the node, which suppresses all further output.
    pub(super) fn stop(&mut self, event: MembershipEvent<A>) {
        self.emit(event);
        self.phase = Phase::Stopped;
    }

    /// Draws the conclusions that depend on all changes of one input or timeout. If this node has
    /// stopped, cancels all timers instead.
    fn flush(&mut self, now: Duration) {
        match self.phase {
            Phase::Stopped => self.timers = Timers::new(),
            Phase::Active | Phase::Leaving => {
                self.reschedule_suspicions();
                self.flush_or_defer_down_events(now);

                if self.timers.get(&Timer::Leave).is_some() && self.pending_broadcasts() == 0 {
                    self.leave(now);
                }
            }
        }
    }

    fn handle_timer(&mut self, now: Duration, timer: Timer) {
        match timer {
            Timer::ProbeInterval => self.start_probe(now),
            Timer::ProbeTimeout => self.handle_probe_timeout(),
            Timer::SweepRetry => self.retry_sweep(),
            Timer::SweepBatch => self.finish_batch(now),
            Timer::Isolation => self.confirm_isolation(now),
            Timer::ResendBroadcasts => self.resend_broadcasts(now),
            Timer::Leave => self.leave(now),
            Timer::QuickReconnect => self.reconnect_quickly(now),
            Timer::Gossip => self.gossip(now),
            Timer::Reconnect => self.reconnect(now),
            // A node without peers still needs its former members to find its cluster.
            Timer::FormerMembers if self.peer_count() == 0 => {}
            Timer::FormerMembers => {
                self.rejoin_addresses.clear();
                self.inbox.retain(|name| self.table.find(name).is_some());
            }
            Timer::FlushDownEvents => self.flush_down_events(),
            Timer::Relay(seq) => self.handle_relay_timeout(seq),
            Timer::Suspicion(index) => self.mark_down(now, index),
            Timer::Tombstone(index) => self.forget_member(index),
            Timer::LastCall(index) => self.make_last_call(now, index),
        }
    }
}

impl<A: Clone + Eq> Machine for Gossip<A> {
    type Input = Input<A>;
    type Output = Output<A>;

    fn handle(&mut self, now: Duration, input: Input<A>) {
        let outlasts_stop = matches!(input, Input::Reclaim(_) | Input::BroadcastsHandled(_));
        if self.phase == Phase::Stopped && !outlasts_stop {
            return;
        }

        match input {
            Input::Join(seeds) => {
                self.replace_seeds(seeds);
                self.start_probe(now);
                self.timers.set(
                    Timer::Reconnect,
                    now.saturating_add(self.config.reconnect_interval),
                );
            }
            Input::Received { from, message } => self.handle_message(now, from, message),
            Input::Malformed { from, error } => {
                self.stats.refused_messages += 1;
                self.emit(MembershipEvent::Malformed(from, error.to_string()));
            }
            Input::SetMetadata(metadata) => self.set_metadata(now, metadata),
            Input::Broadcast(payload) => self.broadcast(now, payload),
            Input::BroadcastsHandled(count) => self.acknowledge_broadcasts(count),
            Input::Leave => self.leave_after_broadcasts(now),
            Input::Reclaim(generation) => self.reclaim(now, generation),
            Input::SetSeeds(seeds) => self.update_seeds(seeds),
        }

        self.flush(now);
    }

    fn handle_timeout(&mut self, now: Duration) {
        while let Some(timer) = self.timers.pop_expired(now) {
            self.handle_timer(now, timer);
        }

        self.flush(now);
    }

    fn poll_output(&mut self) -> Option<Output<A>> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
