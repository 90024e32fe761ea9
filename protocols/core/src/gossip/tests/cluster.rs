//! A simulated cluster of gossip nodes.

use greenroom_sim::{Boot, Effect, Fault, Link, Node, Received, World};

use super::event_checker::EventChecker;
use super::*;

/// A simulated node that uses its `NodeId` as its address.
pub(super) struct Peer {
    gossip: Gossip<NodeId>,
    boot_count: u32,
    /// The time of the last input.
    now: Duration,
    /// The approximate number of bytes sent.
    sent_bytes: usize,
}

pub(super) enum PeerInput {
    Gossip(Input<NodeId>),
    /// Preloads the member table, as if the cluster had already converged.
    SetMembers(Vec<Arc<Member<NodeId>>>),
    Noop,
}

impl Machine for Peer {
    type Input = PeerInput;
    type Output = Output<NodeId>;

    fn handle(&mut self, now: Duration, peer_input: PeerInput) {
        self.now = now;
        match peer_input {
            PeerInput::Gossip(input) => self.gossip.handle(now, input),
            PeerInput::SetMembers(members) => {
                self.gossip = self.gossip.clone().with_members(members)
            }
            PeerInput::Noop => {}
        }
    }

    fn handle_timeout(&mut self, now: Duration) {
        self.gossip.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<Output<NodeId>> {
        let output = self.gossip.poll_output()?;
        if let Output::Send(_, message) = &output {
            /// The approximate size of a message without its updates.
            const HEADER_SIZE: usize = 48;
            self.sent_bytes +=
                HEADER_SIZE + message.updates.iter().map(Update::size).sum::<usize>();
        }

        if let Output::Event(MembershipEvent::BroadcastReceived(..)) = &output {
            self.gossip.handle(self.now, Input::BroadcastsHandled(1));
        }

        Some(output)
    }

    fn poll_timeout(&self) -> Option<Duration> {
        self.gossip.poll_timeout()
    }
}

impl Node for Peer {
    type Message = Message<NodeId>;
    type Event = MembershipEvent<NodeId>;
    type Record = ();

    fn received(received: Received<Message<NodeId>>) -> PeerInput {
        match received {
            Received::Message { from, message } => {
                PeerInput::Gossip(Input::Received { from, message })
            }
            _ => PeerInput::Noop,
        }
    }

    fn effect(output: Output<NodeId>) -> Effect<Message<NodeId>, MembershipEvent<NodeId>> {
        match output {
            Output::Send(to, message) => Effect::Send { to, message },
            Output::Event(event) => Effect::Event(event),
        }
    }
}

/// Simulated nodes, addressed by index, each with a checker for its events.
pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    pub(super) nodes: Vec<NodeId>,
    config: GossipConfig,
    checkers: Vec<EventChecker>,
}

pub(super) fn link(loss: f64) -> Link {
    Link::datagram(Duration::from_millis(1)..Duration::from_millis(40)).loss(loss)
}

impl Cluster {
    /// Creates `count` nodes that join through node 0, and runs them for 60 s.
    pub(super) fn new(seed: u64, count: usize, loss: f64) -> Self {
        let mut cluster = Self::with_config(seed, count, loss, GossipConfig::default());
        for node in 0..count {
            let seeds = cluster.nodes[..node.min(1)].to_vec();
            cluster.input(node, Input::Join(seeds));
        }

        cluster.run(secs(60));
        cluster
    }

    /// Creates `count` nodes that already know each other.
    pub(super) fn converged(seed: u64, count: usize, loss: f64, config: GossipConfig) -> Self {
        let mut cluster = Self::with_config(seed, count, loss, config);
        let members = (0..count).map(|node| Arc::new(cluster.gossip(node).local_member().clone()));
        let members: Vec<_> = members.collect();
        for node in 0..count {
            let mut others = members.clone();
            others.remove(node);
            cluster.checkers[node] =
                EventChecker::with_members(others.iter().map(|member| member.id.clone()));

            let node = cluster.nodes[node];
            cluster.world.input(node, PeerInput::SetMembers(others));
            let join = PeerInput::Gossip(Input::Join(Vec::new()));
            cluster.world.input(node, join);
        }

        cluster.run(secs(1));
        cluster
    }

    fn with_config(seed: u64, count: usize, loss: f64, config: GossipConfig) -> Self {
        let mut cluster = Self {
            world: World::new(seed, link(loss)),
            nodes: Vec::new(),
            config,
            checkers: Vec::new(),
        };
        (0..count).for_each(|_| cluster.add_node());

        cluster
    }

    /// Adds a node that has not joined yet.
    pub(super) fn add_node(&mut self) {
        let config = self.config.clone();
        let seeds: Vec<_> = self.nodes.iter().copied().take(2).collect();
        let node = self
            .world
            .add(move |boot| boot_peer(&boot, &config, &seeds));
        self.nodes.push(node);
        self.checkers.push(EventChecker::default());
    }

    pub(super) fn crash(&mut self, node: usize) {
        self.world.inject(Fault::Crash(self.nodes[node]));
    }

    /// Restarts `node` with no state except `seeds`.
    pub(super) fn restart(&mut self, node: usize, seeds: &[usize]) {
        if self.world.is_up(self.nodes[node]) {
            self.crash(node);
        }

        self.run(Duration::ZERO);
        self.world.clear(&Fault::Crash(self.nodes[node]));
        let seeds = seeds.iter().map(|seed| self.nodes[*seed]).collect();
        self.input(node, Input::Join(seeds));
    }

    pub(super) fn input(&mut self, node: usize, input: Input<NodeId>) {
        self.world.input(self.nodes[node], PeerInput::Gossip(input));
    }

    /// Partitions `isolated` from the other nodes and runs for `duration`, then heals the
    /// partition.
    pub(super) fn partition_for(&mut self, isolated: &[usize], duration: Duration) {
        let isolated = isolated.iter().map(|node| self.nodes[*node]);
        self.inject_for(&Fault::Partition(isolated.collect()), duration);
    }

    /// Injects `fault`, runs for `duration` and clears the fault.
    pub(super) fn inject_for(&mut self, fault: &Fault, duration: Duration) {
        self.world.inject(fault.clone());
        self.run(duration);
        self.world.clear(fault);
    }

    pub(super) fn messages_sent(&self) -> u64 {
        self.world.coverage()["sent"]
    }

    /// Returns the approximate mean number of bytes sent per node.
    pub(super) fn mean_bytes_sent(&self) -> f64 {
        let sent_bytes = self
            .nodes
            .iter()
            .map(|node| self.world.node(*node).sent_bytes);
        sent_bytes.sum::<usize>() as f64 / self.nodes.len() as f64
    }

    /// Runs the simulation for `duration` and returns the events emitted.
    pub(super) fn run(
        &mut self,
        duration: Duration,
    ) -> Vec<(Duration, usize, MembershipEvent<NodeId>)> {
        let checkers = &mut self.checkers;
        let mut events = Vec::new();
        let mut observe = |world: &mut World<Peer>| {
            for (at, node, event) in world.take_events() {
                checkers[node.index()].observe(world.node(node).boot_count, &event);
                events.push((at, node.index(), event));
            }
        };
        observe(&mut self.world);

        self.world
            .run_with_check(duration, |world, _| observe(world));
        events
    }

    pub(super) fn gossip(&self, node: usize) -> &Gossip<NodeId> {
        &self.world.node(self.nodes[node]).gossip
    }

    pub(super) fn view(&self, node: usize) -> BTreeSet<(NodeName, [u64; 2])> {
        let ids = self.gossip(node).members().map(|member| &member.id);
        ids.map(|MemberId { name, generation }| {
            (name.clone(), [generation.number(), generation.nonce()])
        })
        .collect()
    }

    pub(super) fn names(&self, node: usize) -> BTreeSet<NodeName> {
        self.view(node).into_iter().map(|(name, _)| name).collect()
    }

    /// Returns `true` if `nodes` see exactly each other, with the same generations.
    pub(super) fn has_converged(&self, nodes: impl IntoIterator<Item = usize>) -> bool {
        let nodes: Vec<_> = nodes.into_iter().collect();
        let names: BTreeSet<_> = nodes.iter().copied().map(name).collect();
        let view = self.view(nodes[0]);
        self.names(nodes[0]) == names && nodes.iter().all(|node| self.view(*node) == view)
    }

    /// Runs until `nodes` converge and returns the elapsed time. Panics after `timeout`.
    pub(super) fn run_until_converged(&mut self, nodes: &[usize], timeout: Duration) -> Duration {
        let start = self.world.now();
        while !self.has_converged(nodes.iter().copied()) {
            let elapsed = self.world.now() - start;
            assert!(elapsed < timeout, "views did not converge in {elapsed:?}");
            self.run(secs(1));
        }

        self.world.now() - start
    }
}

fn boot_peer(boot: &Boot<()>, config: &GossipConfig, seeds: &[NodeId]) -> Peer {
    let local_member = Member {
        id: MemberId {
            name: name(boot.node.index()),
            generation: NodeGeneration::new(1_000 * u64::from(boot.boot_count), 0, boot.seed),
        },
        address: boot.node,
        metadata: Metadata::default(),
    };

    let rng = ChaCha8Rng::seed_from_u64(boot.seed);
    let mut gossip = Gossip::new(local_member, config.clone(), rng).expect("config is valid");
    let boot_count = boot.boot_count;
    if boot_count > 1 {
        gossip.handle(boot.now, Input::Join(seeds.to_vec()));
    }

    let sent_bytes = 0;
    Peer {
        gossip,
        boot_count,
        now: boot.now,
        sent_bytes,
    }
}
