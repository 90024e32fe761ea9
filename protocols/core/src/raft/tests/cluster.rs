//! A simulated Raft cluster that records the history of client operations.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use greenroom_sim::check::{CallId, History, KeyValue, RegisterOp, linearizable};
use greenroom_sim::{Boot, Link, World};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::connections::Connections;
use super::disk::{Disk, Record};
use super::invariants::Invariants;
use super::leases::LeaseChecker;
use super::peer::{Command, Peer, PeerEvent, PeerInput, key};
use super::*;

pub(super) const GROUP: GroupId = GroupId(7);

/// A simulated Raft cluster with its invariant checkers and client history.
pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    pub(super) nodes: Vec<NodeId>,
    invariants: Invariants,
    /// `None` in tests whose clock faults exceed `max_clock_drift_ppm`.
    pub(super) leases: Option<LeaseChecker>,
    /// Whether messages travel over ordered connections, as in production, instead of datagrams.
    uses_connections: bool,
    history: History<KeyValue<u8, u64>>,
    calls: BTreeMap<u64, CallId>,
    pub(super) completed: u64,
    pub(super) refused: BTreeMap<u64, RequestError>,
    pub(super) coverage: Coverage,
}

pub(super) fn lossy_link(loss: f64) -> Link {
    Link::datagram(ms(1)..ms(20)).loss(loss).duplicates(loss)
}

impl Cluster {
    /// Creates a cluster of `voters` voters on a lossy datagram network.
    pub(super) fn new(seed: u64, voters: u32, config: &RaftConfig) -> Self {
        Self::with_link(seed, voters, config, lossy_link(0.02), false)
    }

    /// Creates a cluster of `voters` voters on ordered connections that stall and reset.
    pub(super) fn with_connections(seed: u64, voters: u32, config: &RaftConfig) -> Self {
        let link = Link::stream(ms(1)..ms(20)).stalls(0.01, ms(20)..ms(300));
        Self::with_link(seed, voters, config, link, true)
    }

    fn with_link(
        seed: u64,
        voters: u32,
        config: &RaftConfig,
        link: Link,
        uses_connections: bool,
    ) -> Self {
        let mut cluster = Self {
            uses_connections,
            world: World::new(seed, link),
            nodes: Vec::new(),
            invariants: Invariants::default(),
            leases: Some(LeaseChecker::default()),
            history: History::new(),
            calls: BTreeMap::new(),
            completed: 0,
            refused: BTreeMap::new(),
            coverage: Coverage::default(),
        };

        let members = (0..voters).map(|node| (replica(node, 1), MemberKind::Voter));
        let members = Configuration::new(members).expect("valid membership");
        for _ in 0..voters {
            cluster.add_node(Some(members.clone()), config.clone());
        }

        cluster
    }

    /// Adds a node that bootstraps with `members`, or waits to join if that is `None`.
    pub(super) fn add_node(&mut self, members: Option<Configuration>, config: RaftConfig) {
        let durable_seq = Rc::new(Cell::new(0));
        let mut journal_id = 1;
        let uses_connections = self.uses_connections;
        let node = self.world.add(move |boot| {
            if boot.disk.is_empty() && durable_seq.get() > 0 {
                // The disk was wiped, so the node restarts as a new replica.
                durable_seq.set(0);
                journal_id = boot.boot_count;
            }

            let members = members.as_ref().filter(|_| journal_id == 1);
            let replica = open_replica(&boot, journal_id, &durable_seq, members, &config);
            Peer::new(
                boot.boot_count,
                5,
                uses_connections.then(Connections::default),
                replica,
            )
        });

        self.nodes.push(node);
    }

    /// Runs the simulation for `duration`, checking the invariants after every step.
    pub(super) fn run(&mut self, duration: Duration) {
        let invariants = &mut self.invariants;
        let mut events = Vec::new();
        self.world.run_with_check(duration, |world, node| {
            invariants.check(world.node(node));
            for event in world.take_events() {
                if let PeerEvent::Response(id, response, (index, is_read)) = &event.2 {
                    invariants
                        .oracle
                        .check_response(*id, *index, *is_read, response);
                }
                events.push(event);
            }
        });

        for (at, node, event) in events {
            if let Some(leases) = &mut self.leases {
                leases.observe(at, node, &event);
            }

            match event {
                PeerEvent::Response(id, response, _) => {
                    self.completed += 1;
                    self.history.ok(at, self.calls[&id], response);
                }
                PeerEvent::MembershipChanged(_) => self.coverage.add("change", 1),
                PeerEvent::Refused(id, reason) => {
                    if let Some(call) = self.calls.get(&id) {
                        self.history.fail(*call);
                    }
                    self.refused.insert(id, reason);
                }
                PeerEvent::Unknown(ids) => self.coverage.add("unknown", ids.len() as u64),
                PeerEvent::Raft(Event::BecameLeader(_)) => self.coverage.add("election", 1),
                PeerEvent::Raft(Event::Halted(_)) => self.coverage.add("halted", 1),
                PeerEvent::Raft(Event::Removed(_)) => self.coverage.add("removed", 1),
                PeerEvent::SnapshotRestored => self.coverage.add("snapshot", 1),
                PeerEvent::Raft(_) | PeerEvent::LeaseExtended(_) => {}
            }
        }
    }

    /// Submits the client operation `op` to `node` and returns its request ID.
    pub(super) fn invoke(&mut self, node: NodeId, op: &RegisterOp<u64>) -> u64 {
        let id = self.calls.len() as u64;
        self.invariants.oracle.invoke(id);

        let call = (key(id), op.clone());
        let input = match op {
            RegisterOp::Read => Input::Read(id),
            _ => Input::Propose {
                id,
                size: 8,
                command: call.clone(),
            },
        };

        let call = self.history.invoke(self.world.now(), call);
        self.calls.insert(id, call);
        self.world.input(node, PeerInput::Raft(input));
        id
    }

    pub(super) fn input(&mut self, node: NodeId, input: Input<Command>) {
        self.world.input(node, PeerInput::Raft(input));
    }

    /// Returns the leader, or the one with the highest term if several nodes claim leadership.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let nodes = self.nodes.iter().copied();
        let is_leader = |node: &NodeId| self.raft(*node).is_some_and(Raft::is_leader);
        let leaders = nodes.filter(is_leader);
        leaders.max_by_key(|node| self.raft(*node).map(Raft::term))
    }

    /// Submits `calls` operations to `node`: a mix of writes, reads and compare-and-swaps.
    pub(super) fn generate_load(&mut self, node: NodeId, calls: u64) {
        for _ in 0..calls {
            let number = self.calls.len() as u64;
            let op = match number / 11 % 3 {
                0 => RegisterOp::Write(number),
                1 => RegisterOp::Read,
                _ => RegisterOp::CompareAndSwap(None, number),
            };
            self.invoke(node, &op);
        }
    }

    /// Asserts that the client history is linearizable.
    pub(super) fn check_linearizable(&self) {
        linearizable(&self.history).expect("the client history is linearizable");
    }

    pub(super) fn raft(&self, node: NodeId) -> Option<&Raft<Command>> {
        let (raft, _) = self.world.node(node).replica.as_ref()?;
        self.world.is_up(node).then_some(raft)
    }
}

fn open_replica(
    boot: &Boot<Record>,
    journal_id: u32,
    durable_seq: &Rc<Cell<u64>>,
    members: Option<&Configuration>,
    config: &RaftConfig,
) -> Option<(Raft<Command>, Disk)> {
    let id = replica(boot.node.0, journal_id);
    let initial_state = || match members {
        Some(members) => PersistentState::bootstrap(GROUP, id, members.clone()),
        None => PersistentState::join(GROUP, id),
    };

    Disk::open(boot, durable_seq, initial_state).map(|disk| {
        let rng = ChaCha8Rng::seed_from_u64(boot.seed);
        let state = disk.contents.state.clone();
        let raft = Raft::open(boot.now, GROUP, state, config.clone(), rng);
        (raft.expect("the journal and config are valid"), disk)
    })
}
