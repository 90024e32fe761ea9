//! A simulated node that runs a shard region and, while it is the leader, the coordinator.

use std::collections::{BTreeSet, VecDeque};

use greenroom_sim::{Boot, Effect, Node, NodeId, Received};

use super::cluster::SHARDS;
use super::*;

/// A node and its boot count.
pub(super) type MemberId = (NodeId, u32);

/// The number of nodes that can become leader, starting from node 0.
pub(super) const LEADER_CANDIDATES: u32 = 3;

/// An actor type, a shard number and an epoch.
pub(super) type OwnedShard = (&'static str, u32, u64);

/// Returns whether `node` hosts `actor_type`. Only nodes with odd IDs host [`USER`].
pub(super) fn hosts(node: NodeId, actor_type: &str) -> bool {
    actor_type == CART || node.0 % 2 == 1
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum PeerMessage {
    Renew(MemberId, u64, LeaseRenewal),
    Grant(MemberId, u64, LeaseGrant<MemberId>),
    NotLeader(MemberId, u64),
}

pub(super) enum PeerInput {
    /// Makes the node the leader until the given time, with the given coordinator epoch.
    BecomeLeader(Duration, u64, ShardMap<MemberId>),
    /// The assignment proposed in this coordinator epoch has been committed.
    Assigned(u64),
    /// The lease duration proposed in this coordinator epoch has been committed.
    LeaseRecorded(u64),
    SetWeight(u32),
    SetHealth(Health),
    Sim(Received<PeerMessage>),
}

/// An event reported to the test cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// The coordinator proposes this command to the log.
    Propose(ShardMapCommand<MemberId>),
}

pub(super) struct Peer {
    pub(super) id: MemberId,
    pub(super) config: ShardingConfig,
    pub(super) region: ShardRegion<MemberId>,
    leadership: Option<(Duration, u64, ShardCoordinator<MemberId>)>,
    /// The sequence number of each node's unanswered renewal.
    pending_renewals: BTreeMap<MemberId, u64>,
    /// The node that this peer believes to be the leader.
    leader: NodeId,
    pub(super) now: Duration,
    /// The shards whose actors are stopping, each with the time at which they have stopped.
    stopping: BTreeMap<OwnedShard, Duration>,
    effects: VecDeque<Effect<PeerMessage, Event>>,
}

impl Peer {
    pub(super) fn open(boot: &Boot<()>, config: ShardingConfig) -> Self {
        let id = (boot.node, boot.boot_count);
        let mut peer = Self {
            id,
            region: ShardRegion::new(boot.now, id, 1, config.clone()),
            config,
            leadership: None,
            pending_renewals: BTreeMap::new(),
            leader: NodeId(0),
            now: boot.now,
            stopping: BTreeMap::new(),
            effects: VecDeque::new(),
        };

        for name in [CART, USER] {
            if hosts(boot.node, name) {
                peer.region
                    .handle(boot.now, RegionInput::Host(name.to_owned()));
            }
        }

        peer.drain_outputs();
        peer
    }

    /// Returns the shards that this node believes it owns.
    pub(super) fn owned_shards(&self) -> BTreeSet<OwnedShard> {
        let shards = (0..SHARDS).flat_map(|shard| [(CART, shard), (USER, shard)]);
        let owned =
            |(name, shard)| Some((name, shard, self.region.owned_epoch(self.now, name, shard)?));
        shards.filter_map(owned).collect()
    }

    fn stop_moving_shards(&mut self) {
        for (name, shard, epoch) in self.owned_shards() {
            if self.region.is_moving(name, shard) {
                // Shards stop at different times, so that they are assigned in several batches.
                let delay = ms(u64::from(self.id.0.0 * 40 + shard % 3 * 30));
                self.stopping
                    .entry((name, shard, epoch))
                    .or_insert(self.now + delay);
            }
        }
    }

    fn send(&mut self, to: NodeId, message: PeerMessage) {
        self.effects.push_back(Effect::Send { to, message });
    }

    fn drain_outputs(&mut self) {
        while let Some(output) = self.region.poll_output() {
            match output {
                RegionOutput::RenewLease(seq, renewal) => {
                    let renew = PeerMessage::Renew(self.id, seq, renewal);
                    self.send(self.leader, renew);
                    // Try the next candidate if this one does not respond.
                    self.leader = NodeId((self.leader.0 + 1) % LEADER_CANDIDATES);
                }
                RegionOutput::RefreshRoutes => self.stop_moving_shards(),
                RegionOutput::Evict => {}
            }
        }

        let Some((term_end, _, coordinator)) = &mut self.leadership else {
            return;
        };
        if self.now >= *term_end {
            self.leadership = None;
            return;
        }

        let mut grants = Vec::new();
        while let Some(output) = coordinator.poll_output() {
            match output {
                Output::Grant(to, grant) => grants.push((to, grant)),
                Output::Assign(command) | Output::RecordLease(command) => {
                    self.effects
                        .push_back(Effect::Event(Event::Propose(command)));
                }
            }
        }

        for (to, grant) in grants {
            let seq = self
                .pending_renewals
                .remove(&to)
                .expect("every grant answers a renewal");
            self.send(to.0, PeerMessage::Grant(to, seq, grant));
        }
    }

    fn handle_committed(&mut self, epoch: u64, input: Input<MemberId>) {
        if let Some((_, current_epoch, coordinator)) = &mut self.leadership
            && *current_epoch == epoch
        {
            coordinator.handle(self.now, input);
        }
    }

    fn handle_message(&mut self, from: NodeId, message: PeerMessage) {
        match message {
            PeerMessage::Renew(node, seq, renewal) => match &mut self.leadership {
                Some((term_end, _, coordinator)) if self.now < *term_end => {
                    self.pending_renewals.insert(node, seq);
                    coordinator.handle(self.now, Input::RenewLease(node, renewal));
                }
                _ => self.send(from, PeerMessage::NotLeader(node, seq)),
            },
            PeerMessage::Grant(to, seq, grant) if to == self.id => {
                self.leader = from;
                self.region
                    .handle(self.now, RegionInput::Granted(seq, grant));
            }
            PeerMessage::NotLeader(to, seq) if to == self.id => {
                self.region.handle(self.now, RegionInput::NotLeader(seq));
            }
            // Addressed to this node before it restarted.
            PeerMessage::Grant(..) | PeerMessage::NotLeader(..) => {}
        }
    }
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Effect<PeerMessage, Event>;

    fn handle(&mut self, now: Duration, input: PeerInput) {
        self.now = now;
        match input {
            PeerInput::BecomeLeader(term_end, epoch, shard_map) => {
                let config = self.config.clone();
                let coordinator = ShardCoordinator::new(now, epoch, shard_map, config);
                self.pending_renewals.clear();
                self.leadership = Some((term_end, epoch, coordinator));
            }
            PeerInput::Assigned(epoch) => self.handle_committed(epoch, Input::Assigned),
            PeerInput::LeaseRecorded(epoch) => self.handle_committed(epoch, Input::LeaseRecorded),
            PeerInput::SetWeight(weight) => self.region.handle(now, RegionInput::SetWeight(weight)),
            PeerInput::SetHealth(health) => self.region.handle(now, RegionInput::SetHealth(health)),
            PeerInput::Sim(Received::Message { from, message }) => {
                self.handle_message(from, message)
            }
            PeerInput::Sim(_) => {}
        }

        self.drain_outputs();
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.now = now;

        // A shard is released even if its move has been withdrawn or its epoch has ended.
        for ((name, shard, epoch), _) in self.stopping.extract_if(.., |_, at| *at <= now) {
            let released = RegionInput::Released {
                actor_type: name.to_owned(),
                shard,
                epoch,
            };
            self.region.handle(now, released);
        }

        self.region.handle_timeout(now);
        if let Some((_, _, coordinator)) = &mut self.leadership {
            coordinator.handle_timeout(now);
        }

        self.drain_outputs();
    }

    fn poll_output(&mut self) -> Option<Self::Output> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Duration> {
        let leadership = self.leadership.as_ref();
        let coordinator_deadline =
            leadership.and_then(|(_, _, coordinator)| coordinator.poll_timeout());
        let stop_deadline = self.stopping.values().copied().min();
        [
            self.region.poll_timeout(),
            coordinator_deadline,
            stop_deadline,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

impl Node for Peer {
    type Message = PeerMessage;
    type Event = Event;
    type Record = ();

    fn received(received: Received<PeerMessage>) -> PeerInput {
        PeerInput::Sim(received)
    }

    fn effect(effect: Self::Output) -> Self::Output {
        effect
    }
}
