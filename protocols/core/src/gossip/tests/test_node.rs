//! A single gossip node that tests drive message by message.

use std::collections::BTreeSet;

use super::*;
use crate::gossip::machine::Timer;

/// A gossip node with a manual clock, by default node 0. The test acts as all of its peers, and
/// each node's address is its index.
pub(super) struct TestNode {
    pub(super) gossip: Gossip<u64>,
    pub(super) now: Duration,
    /// The peers that do not respond to any message.
    pub(super) unresponsive: BTreeSet<u64>,
    sent: Vec<(u64, Message<u64>)>,
    events: Vec<MembershipEvent<u64>>,
}

pub(super) fn member_id(node: u64) -> MemberId {
    MemberId {
        name: name(node as usize),
        generation: NodeGeneration::new(1_000, 0, node),
    }
}

/// Returns the ID of a later process of `node` than `member_id` gives.
pub(super) fn restarted_id(node: u64) -> MemberId {
    let generation = NodeGeneration::new(2_000, 0, node + 1);
    MemberId {
        generation,
        ..member_id(node)
    }
}

pub(super) fn member(node: u64) -> Arc<Member<u64>> {
    Arc::new(Member {
        id: member_id(node),
        address: node,
        metadata: Metadata::default(),
    })
}

pub(super) fn restarted_member(node: u64) -> Arc<Member<u64>> {
    Arc::new(Member {
        id: restarted_id(node),
        ..Member::clone(&member(node))
    })
}

/// Returns a message that carries its sender's `Alive` update.
pub(super) fn message(from: u64, body: Body<u64>) -> Message<u64> {
    Message {
        version: PROTOCOL_VERSION,
        cluster: "".into(),
        from: member_id(from),
        body,
        updates: vec![Update::Alive(0, member(from))],
    }
}

/// Returns an update in which `accusers` suspect `node` at `incarnation`.
pub(super) fn suspect(node: u64, incarnation: u32, accusers: &[usize]) -> Update<u64> {
    Update::Suspect(
        incarnation,
        member_id(node),
        accusers.iter().copied().map(name).collect(),
    )
}

impl TestNode {
    /// Creates node 0 with `peer_count` known peers and starts probing.
    pub(super) fn with_peers(peer_count: u64) -> Self {
        Self::with_config(peer_count, GossipConfig::default())
    }

    pub(super) fn with_config(peer_count: u64, config: GossipConfig) -> Self {
        Self::new(0, (1..=peer_count).map(member).collect(), config)
    }

    /// Creates node `local_index` with the given peers and starts probing.
    pub(super) fn new(
        local_index: u64,
        peers: Vec<Arc<Member<u64>>>,
        config: GossipConfig,
    ) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(peers.len() as u64);
        let gossip =
            Gossip::new(Member::clone(&member(local_index)), config, rng).expect("config is valid");
        let mut node = Self {
            gossip: gossip.with_members(peers),
            now: Duration::ZERO,
            unresponsive: BTreeSet::new(),
            sent: Vec::new(),
            events: Vec::new(),
        };

        node.input(Input::Join(Vec::new()));
        node.respond_to_probes(0);
        node
    }

    pub(super) fn input(&mut self, input: Input<u64>) {
        self.gossip.handle(self.now, input);
        self.drain_outputs();
    }

    /// Delivers a message from peer `from`.
    pub(super) fn receive(&mut self, from: u64, body: Body<u64>, updates: Vec<Update<u64>>) {
        self.receive_from(member_id(from), body, updates);
    }

    pub(super) fn receive_from(
        &mut self,
        from: MemberId,
        body: Body<u64>,
        updates: Vec<Update<u64>>,
    ) {
        let address = from.name.as_str()[1..].parse().expect("name is `n<index>`");
        let message = Message {
            version: PROTOCOL_VERSION,
            cluster: "".into(),
            from,
            body,
            updates,
        };

        self.input(Input::Received {
            from: address,
            message,
        });
    }

    pub(super) fn receive_update(&mut self, update: Update<u64>) {
        self.receive(1, Body::Gossip, vec![update]);
    }

    /// Advances the clock by `duration`. Peers that are not in `unresponsive` immediately answer
    /// pings with an ack and ping-reqs with a nack.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(deadline) = self
            .gossip
            .poll_timeout()
            .filter(|deadline| *deadline <= end)
        {
            self.now = self.now.max(deadline);
            self.gossip.handle_timeout(self.now);
            let already_sent = self.sent.len();
            self.drain_outputs();
            self.respond_to_probes(already_sent);
        }

        self.now = end;
    }

    fn respond_to_probes(&mut self, start: usize) {
        for index in start..self.sent.len() {
            let (to, message) = &self.sent[index];
            let to = *to;

            let digest = self.gossip.table.digest();
            let mut from = member_id(to);
            let response = match message.body {
                Body::Ping { seq, generation } => {
                    from.generation = generation;
                    Body::Ack { seq, digest }
                }
                Body::PingReq { seq, .. } => Body::Nack(seq),
                _ => continue,
            };

            if !self.unresponsive.contains(&to) {
                self.receive_from(from, response, Vec::new());
            }
        }
    }

    pub(super) fn drain_outputs(&mut self) {
        while let Some(output) = self.gossip.poll_output() {
            match output {
                Output::Send(to, message) => self.sent.push((to, message)),
                Output::Event(event) => self.events.push(event),
            }
        }
    }

    /// Drains the sent messages, each with its recipient.
    pub(super) fn take_sent(&mut self) -> Vec<(u64, Message<u64>)> {
        std::mem::take(&mut self.sent)
    }

    /// Drains the sent messages and returns the recipients of those that match `predicate`.
    pub(super) fn take_recipients(&mut self, predicate: impl Fn(&Body<u64>) -> bool) -> Vec<u64> {
        let mut sent = self.take_sent();
        sent.retain(|(_, message)| predicate(&message.body));
        sent.into_iter().map(|(to, _)| to).collect()
    }

    /// Drains the emitted events.
    pub(super) fn take_events(&mut self) -> Vec<MembershipEvent<u64>> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn state(&self, node: u64) -> Option<MemberState> {
        self.gossip.state(&name(node as usize))
    }

    /// Returns the time left until the suspicion of `node` expires.
    pub(super) fn suspicion_remaining(&self, node: u64) -> Duration {
        let index = self
            .gossip
            .table
            .find(&name(node as usize))
            .expect("member is known");
        let deadline = self.gossip.timers.get(&Timer::Suspicion(index));
        deadline
            .expect("member is suspected")
            .saturating_sub(self.now)
    }
}

pub(super) const fn is_ping(body: &Body<u64>) -> bool {
    matches!(body, Body::Ping { .. })
}
