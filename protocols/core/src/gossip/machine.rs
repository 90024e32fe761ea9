//! [`Gossip`]: what one node knows of the others, and how it finds out.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration, NodeName, SeededRng, Timers};
use rand_chacha::ChaCha8Rng;

use super::broadcast::BroadcastQueue;
use super::config::{GossipConfig, GossipConfigError};
use super::down_events::DownEventBatch;
use super::health::LocalHealth;
use super::member::{Member, MemberId, MemberState};
use super::message::{
    Body, BroadcastPayload, DecodeError, Message, PROTOCOL_VERSION, RejectReason, Update,
};
use super::metadata::Metadata;
use super::phi_accrual::PhiAccrual;
use super::probe::Prober;
use super::stats::Stats;
use super::table::{LOCAL_INDEX, MemberTable};

/// What happens to a [`Gossip`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<A> {
    /// The node begins, and is to find a cluster by these addresses. Its own may be among them;
    /// without any it waits to be found.
    Join(Vec<A>),
    /// A message has come.
    Received {
        /// Where an answer reaches the sender.
        from: A,
        /// What it says.
        message: Message<A>,
    },
    /// Something has come that is no message.
    Malformed {
        /// Where it came from.
        from: A,
        /// What is wrong with it.
        error: DecodeError,
    },
    /// The node describes itself anew.
    SetMetadata(Metadata),
    /// Everybody else is to hear this.
    Broadcast(BroadcastPayload),
    /// The node takes its leave.
    Leave,
    /// The member of this epoch that [replaced](Event::Replaced) this node is not running, so this node
    /// rejoins with a later epoch. Ignored unless the node was replaced.
    Reclaim(NodeGeneration),
}

/// What a [`Gossip`] wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output<A> {
    /// To send this.
    Send(A, Message<A>),
    /// To know this.
    Event(Event<A>),
}

/// What has changed among the members, of which the node itself is none here.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event<A> {
    /// A member is there that was not known, or in another life.
    Joined(Arc<Member<A>>),
    /// A member describes itself anew.
    Updated(Arc<Member<A>>),
    /// A member does not answer.
    Suspect(Arc<Member<A>>),
    /// A member that was suspected is there after all.
    Refuted(Arc<Member<A>>),
    /// These members are gone without a word. Those who went together are told together.
    Down(Vec<Arc<Member<A>>>),
    /// A member has taken its leave.
    Left(Arc<Member<A>>),
    /// A member wanted this to be heard.
    BroadcastReceived(MemberId, BroadcastPayload),
    /// Others took this node for dead: it begins another life, and finds its cluster anew.
    Rejoining(MemberId),
    /// Somebody at this address doesn't talk to this node, or isn't talked to, for this reason.
    Refused(A, RejectReason),
    /// Something has come from this address that is no message.
    Malformed(A, DecodeError),
    /// Another node has this name, and began later: this one is no member any more.
    NameConflict(Arc<Member<A>>),
    /// All who had to know that this node leaves have been told.
    LeaveCompleted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Timer {
    ProbeInterval,
    ProbeTimeout,
    Gossip,
    Reconnect,
    FlushDownEvents,
    Relay(u32),
    Suspicion(u32),
    Tombstone(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Active,
    Leaving,
    Stopped,
}

/// Membership by gossip, at one node.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_protocols_core::gossip::{Gossip, Input, MemberId, Member, Output, Metadata, GossipConfig};
/// use greenroom_machine::{Machine, NodeGeneration};
/// use rand_chacha::ChaCha8Rng;
/// use rand_core::SeedableRng;
///
/// let node = |name: &str, address: u64| {
///     let life = MemberId { name: name.parse().unwrap(), generation: NodeGeneration::new(1_000, 0, 7) };
///     let me = Member { id: life, address, metadata: Metadata::default() };
///     Gossip::new(me, GossipConfig::default(), ChaCha8Rng::seed_from_u64(address)).unwrap()
/// };
/// let mut nodes = [node("a", 0), node("b", 1)];
/// nodes[0].handle(Duration::ZERO, Input::Join(vec![1]));
///
/// // Messages arrive at once here.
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
    pub(super) broadcast_queue: BroadcastQueue,
    pub(super) prober: Prober<A>,
    pub(super) pending_down: DownEventBatch<A>,
    pub(super) health: LocalHealth,
    /// Where some members are, and the place of the last one that was known to be there.
    pub(super) seeds: Vec<(A, u32)>,
    /// Where some members were in an earlier life.
    pub(super) rejoin_addresses: Vec<A>,
    pub(super) timers: Timers<Timer>,
    /// Who said that this node is down, and how many of its probes were answered since.
    pub(super) declared_down_by: Option<(NodeName, u32)>,
    pub(super) phase: Phase,
    pub(super) stats: Stats,
    /// Broadcasts of this life.
    pub(super) broadcast_seq: u32,
    outputs: VecDeque<Output<A>>,
}

impl<A: Clone + Eq> Gossip<A> {
    /// A node that knows nobody yet. All its chance comes from `rng`.
    ///
    /// # Errors
    ///
    /// [`InvalidSettings`], if they can't work.
    pub fn new(
        local_member: Member<A>,
        config: GossipConfig,
        rng: ChaCha8Rng,
    ) -> Result<Self, GossipConfigError> {
        config.validate()?;
        let mut rng = SeededRng::from(rng);
        Ok(Self {
            cluster_name: config.cluster_name.as_str().into(),
            config,
            // An answer to an earlier life is none to this one.
            prober: Prober::new(rng.next_u32()),
            rng,
            table: MemberTable::new(local_member),
            broadcast_queue: BroadcastQueue::default(),
            pending_down: DownEventBatch::default(),
            health: LocalHealth::default(),
            seeds: Vec::new(),
            rejoin_addresses: Vec::new(),
            timers: Timers::new(),
            declared_down_by: None,
            phase: Phase::Active,
            stats: Stats::default(),
            broadcast_seq: 0,
            outputs: VecDeque::new(),
        })
    }

    /// Lets it know these members from the beginning, as one that was there for long. They are told
    /// to nobody, and no event tells of them.
    #[must_use]
    pub fn with_members(mut self, members: impl IntoIterator<Item = Arc<Member<A>>>) -> Self {
        for member in members {
            if self.table.find(&member.id.name).is_none() {
                self.add_member(Duration::ZERO, member, 0);
            }
        }
        self
    }

    /// This node, as others are to know it.
    #[must_use]
    pub fn local_member(&self) -> &Member<A> {
        &self.table.local().member
    }

    /// All who are there, this node included, in the order of their names. Who is suspected is
    /// there still.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member<A>>> {
        let active = self.table.iter().filter(|entry| entry.state().is_active());
        active.map(|entry| &entry.member)
    }

    /// What is thought of a member; `None` if nothing is known of it.
    #[must_use]
    pub fn state(&self, name: &NodeName) -> Option<MemberState> {
        Some(self.table.get(self.table.find(name)?).state())
    }

    /// How sure it is by now that a member is gone, from the times at which it was heard from: 1 if
    /// one silence in ten is as long although it is there, 2 for one in a hundred, and so on. It is
    /// for people to look at, and decides nothing. `None` if nothing is known of the member.
    #[must_use]
    pub fn phi(&self, now: Duration, name: &NodeName) -> Option<f64> {
        match self.table.find(name)? {
            LOCAL_INDEX => Some(0.0),
            index => Some(self.table.get(index).phi_accrual.phi(now)),
        }
    }

    /// How often a member has contradicted or described itself anew; `None` if nothing is known of
    /// it.
    #[must_use]
    pub fn incarnation(&self, name: &NodeName) -> Option<u32> {
        Some(self.table.get(self.table.find(name)?).incarnation)
    }

    /// By how much this node stretches its times, since it does not trust itself: from 1 to 9.
    #[must_use]
    pub const fn local_health_multiplier(&self) -> u32 {
        self.health.multiplier()
    }

    /// How often what has happened.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    /// Notes a member that is there, and lets it be probed in its turn.
    pub(super) fn add_member(
        &mut self,
        now: Duration,
        member: Arc<Member<A>>,
        incarnation: u32,
    ) -> u32 {
        let phi_accrual = self.new_phi_accrual(now);
        let index = self.table.add(member, incarnation, phi_accrual);
        self.prober.add(index, &mut self.rng);
        self.match_seed(index);
        index
    }

    /// Notes whether a member is where a seed is.
    pub(super) fn match_seed(&mut self, index: u32) {
        let address = &self.table.get(index).member.address;
        let mut seeds = self.seeds.iter_mut();
        if let Some(seed) = seeds.find(|(seed, _)| seed == address) {
            seed.1 = index;
        }
    }

    /// How often somebody new will be heard from: each node is asked by another one once a period,
    /// and asks one.
    pub(super) fn new_phi_accrual(&self, now: Duration) -> PhiAccrual {
        let mean_interval =
            self.config.probe_interval * (self.table.active_count() as u32).div_ceil(2);
        PhiAccrual::new(now, mean_interval)
    }

    pub(super) fn emit(&mut self, event: Event<A>) {
        self.push_output(Output::Event(event));
    }

    fn push_output(&mut self, output: Output<A>) {
        if self.phase != Phase::Stopped {
            self.outputs.push_back(output);
        }
    }

    /// Sends this with what is new.
    pub(super) fn send(&mut self, to: A, body: Body<A>) {
        let (table, retransmit_limit) = (
            &self.table,
            self.config.retransmit_limit(self.table.active_count()),
        );
        let max_bytes = self.config.max_piggyback_bytes;
        let updates = self
            .broadcast_queue
            .take(max_bytes, retransmit_limit, |index| {
                table.get(index).to_update()
            });
        self.send_with_updates(to, body, updates);
    }

    /// Sends this with these news alone.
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

    /// Something is new of this member: all are to hear it.
    pub(super) fn disseminate(&mut self, now: Duration, index: u32) {
        self.broadcast_queue.push_member(index);
        self.schedule_gossip(now);
    }

    /// At once if nothing was told for a round: so news are with most after a few hops, and not
    /// after as many rounds.
    pub(super) fn schedule_gossip(&mut self, now: Duration) {
        if self.timers.get(&Timer::Gossip).is_none() {
            self.timers.set(Timer::Gossip, now);
        }
    }

    /// This node is no member any more, and says nothing more.
    pub(super) fn stop(&mut self, event: Event<A>) {
        self.emit(event);
        self.phase = Phase::Stopped;
    }

    /// Has done what there was to do.
    fn flush(&mut self, now: Duration) {
        match self.phase {
            Phase::Stopped => self.timers = Timers::new(),
            Phase::Active | Phase::Leaving => self.flush_down_events(now, false),
        }
    }

    fn handle_timer(&mut self, now: Duration, timer: Timer) {
        match timer {
            Timer::ProbeInterval => self.start_probe(now),
            Timer::ProbeTimeout => self.send_ping_reqs(),
            Timer::Gossip => self.gossip(now),
            Timer::Reconnect => self.reconnect(now),
            Timer::FlushDownEvents => self.flush_down_events(now, true),
            Timer::Relay(seq) => self.handle_relay_timeout(seq),
            Timer::Suspicion(index) => self.mark_down(now, index),
            Timer::Tombstone(index) => self.remove_tombstone(index),
        }
    }
}

impl<A: Clone + Eq> Machine for Gossip<A> {
    type Input = Input<A>;
    type Output = Output<A>;

    fn handle(&mut self, now: Duration, input: Input<A>) {
        if self.phase == Phase::Stopped && !matches!(input, Input::Reclaim(_)) {
            return;
        }
        match input {
            Input::Join(seeds) => {
                self.seeds = seeds.into_iter().map(|seed| (seed, LOCAL_INDEX)).collect();
                (0..self.table.slot_count()).for_each(|index| self.match_seed(index));
                self.start_probe(now);
                self.timers.set(
                    Timer::Reconnect,
                    now.saturating_add(self.config.reconnect_interval),
                );
            }
            Input::Received { from, message } => self.handle_message(now, from, message),
            Input::Malformed { from, error } => {
                self.stats.refused_messages += 1;
                self.emit(Event::Malformed(from, error));
            }
            Input::SetMetadata(metadata) => self.set_metadata(now, metadata),
            Input::Broadcast(payload) => self.broadcast(now, payload),
            Input::Leave => self.leave(now),
            Input::Reclaim(generation) => self.reclaim(now, generation),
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
