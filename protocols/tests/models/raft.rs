//! Model of Raft with three replicas. Messages can be reordered, duplicated or lost, and replicas
//! can crash.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::raft::{
    Body, Configuration, Entry, Event, GroupId, ImmediateMessage, Input, MemberKind, Message,
    Output, Payload, PersistedMessage, PersistentState, Raft, RaftConfig, ReplicaId, StorageWrite,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use stateright::{Checker, HasDiscoveries, Model, Property};

/// The maximum number of times that each kind of event may occur in one run.
#[derive(Debug, Clone, Copy, PartialEq, Hash, Default)]
struct Budget {
    /// Election timeouts, each of which makes a replica campaign.
    election_timeouts: u8,
    crashes: u8,
    /// Duplicate message deliveries.
    duplicates: u8,
    proposals: u8,
}

struct RaftModel {
    budget: Budget,
    /// Whether replica 0 starts as the leader and entries are replicated. Otherwise only votes are
    /// delivered, which gives far fewer states.
    replicates_entries: bool,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct State {
    nodes: Vec<Arc<Node>>,
    /// Messages in flight, keyed by hash so that the order of sending does not affect the state.
    network: BTreeMap<u64, Arc<Message<u8>>>,
    /// The leader elected in each term.
    leaders: BTreeMap<u64, usize>,
    /// The entries that any replica has applied, in index order.
    committed: Vec<Arc<Entry<u8>>>,
    /// The safety violation that has occurred, if any.
    violation: Option<&'static str>,
    remaining: Budget,
    replicates_entries: bool,
    /// The only replica that can crash. Writes of the others are durable at once.
    crashable_node: usize,
}

#[derive(Debug, Clone, PartialEq)]
struct Node {
    raft: Raft<u8>,
    /// The state on disk, which excludes `pending_writes`.
    persisted: PersistentState<u8>,
    pending_writes: Vec<StorageWrite<u8>>,
    now: Duration,
}

#[derive(Debug, Clone, PartialEq)]
enum Action {
    Deliver(u64),
    Duplicate(u64),
    /// Makes the next pending write durable.
    Persist,
    /// Expires the leader lease on all followers, and fires the election timeout of this replica.
    ElectionTimeout(usize),
    Crash,
    Propose(usize),
}

fn replica_id(node: usize) -> ReplicaId {
    ReplicaId {
        node: format!("n{node}").parse().expect("valid name"),
        journal_id: 0,
    }
}

impl Hash for Node {
    /// Omits `now`, because the timers are hashed as relative durations.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.raft, &self.persisted, &self.pending_writes).hash(state);
    }
}

impl Node {
    /// Starts a replica and advances its clock until it may vote.
    fn start(now: Duration, persisted: PersistentState<u8>) -> Self {
        let config = RaftConfig::default()
            // Keeps the election timeout far beyond the lease expiry, so that campaigning is a
            // separate action.
            .election_timeout_max(Duration::from_secs(1 << 16));

        let rng = ChaCha8Rng::seed_from_u64(0);
        let raft = Raft::open(now, GroupId(1), persisted.clone(), config, rng);
        let mut node = Self {
            raft: raft.expect("the state belongs to this group"),
            persisted,
            pending_writes: Vec::new(),
            now,
        };
        node.expire_leader_lease();

        node
    }

    fn fire_timeout(&mut self) {
        self.now = self.raft.poll_timeout().expect("a timer is pending");
        self.raft.handle_timeout(self.now);
    }

    /// Advances the clock past the leader lease, so that the replica may vote.
    fn expire_leader_lease(&mut self) {
        let lease_expiry = self.now + RaftConfig::default().values().election_timeout_min;
        if !self.raft.is_leader()
            && self
                .raft
                .poll_timeout()
                .is_some_and(|deadline| deadline <= lease_expiry)
        {
            self.fire_timeout();
        }
    }
}

impl State {
    fn node_mut(&mut self, index: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[index])
    }

    fn handle_input(&mut self, index: usize, input: Input<u8>) {
        let node = self.node_mut(index);
        node.raft.handle(node.now, input);
        self.drain_outputs(index);
    }

    /// Handles all outputs of a replica.
    fn drain_outputs(&mut self, index: usize) {
        while let Some(output) = self.node_mut(index).raft.poll_output() {
            match output {
                Output::Send(message) => self.send(message),
                Output::Persist(write) if index == self.crashable_node => {
                    self.node_mut(index).pending_writes.push(write)
                }
                Output::Persist(write) => self.persist(index, &write),
                Output::Event(Event::BecameLeader(epoch)) => {
                    let leader = *self.leaders.entry(epoch.number()).or_insert(index);
                    if leader != index {
                        self.violation = Some("two leaders in one term");
                    }
                }
                Output::Event(Event::Halted(_)) => self.violation = Some("a replica halted"),
                Output::Apply(committed) => committed.entries.into_iter().for_each(|entry| {
                    match self.committed.get(entry.id.index as usize - 1) {
                        Some(existing) if *existing == entry => {}
                        Some(_) => self.violation = Some("two entries committed at one index"),
                        None => self.committed.push(entry),
                    }
                }),
                _ => {}
            }
        }
    }

    fn send(&mut self, message: Message<u8>) {
        match message.body {
            // Safety does not depend on pre-votes, so they are delivered at once.
            Body::Immediate(
                ImmediateMessage::PreVote { .. } | ImmediateMessage::PreVoteGranted(_),
            ) => {
                return self.deliver(&message);
            }
            // Heartbeats carry no information that `AppendEntries` does not.
            Body::Immediate(
                ImmediateMessage::Heartbeat(_) | ImmediateMessage::HeartbeatResponse { .. },
            ) => return,
            Body::AfterPersist(
                PersistedMessage::RequestVote { .. } | PersistedMessage::VoteGranted,
            ) => {}
            _ if self.replicates_entries => {}
            _ => return,
        }

        let mut hasher = DefaultHasher::new();
        message.hash(&mut hasher);
        self.network.insert(hasher.finish(), Arc::new(message));
    }

    fn deliver(&mut self, message: &Message<u8>) {
        let to = (0..3).find(|node| replica_id(*node) == message.to);
        let to = to.expect("the receiver is a member");
        self.handle_input(to, Input::Received(message.clone()));
    }

    fn persist(&mut self, index: usize, write: &StorageWrite<u8>) {
        let persisted = &mut self.node_mut(index).persisted;
        persisted
            .apply(write.clone())
            .expect("writes are contiguous");
        self.handle_input(index, Input::Persisted(write.seq));
    }

    fn trigger_election(&mut self, index: usize) {
        (0..3).for_each(|node| self.node_mut(node).expire_leader_lease());
        self.node_mut(index).fire_timeout();
        self.drain_outputs(index);
    }
}

impl Model for RaftModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = (0..3).map(|node| (replica_id(node), MemberKind::Voter));
        let members = Configuration::new(members).expect("the members are valid");
        let nodes = (0..3).map(|node| {
            let persisted =
                PersistentState::bootstrap(GroupId(1), replica_id(node), members.clone());
            Arc::new(Node::start(Duration::ZERO, persisted))
        });

        let mut state = State {
            nodes: nodes.collect(),
            network: BTreeMap::new(),
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            violation: None,
            remaining: Budget::default(),
            replicates_entries: self.replicates_entries,
            crashable_node: 0,
        };

        if self.replicates_entries {
            state.trigger_election(0);
            while let Some((_, next)) = self.next_steps(&state).pop() {
                state = next;
            }
            state.network.clear();
        }

        state.remaining = self.budget;

        // Crashes either the leader or a follower. Without a leader, all replicas are symmetric.
        let crashable_node = 0..1 + usize::from(self.replicates_entries);
        let states = crashable_node.map(|crashable_node| State {
            crashable_node,
            ..state.clone()
        });
        states.collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(state.network.keys().copied().map(Action::Deliver));
        if state.remaining.duplicates > 0 {
            actions.extend(state.network.keys().copied().map(Action::Duplicate));
        }

        if !state.nodes[state.crashable_node].pending_writes.is_empty() {
            actions.push(Action::Persist);
        }

        if state.remaining.crashes > 0 {
            actions.push(Action::Crash);
        }

        for (index, node) in state.nodes.iter().enumerate() {
            if state.remaining.election_timeouts > 0 && !node.raft.is_leader() {
                actions.push(Action::ElectionTimeout(index));
            }
            if state.remaining.proposals > 0 && node.raft.is_leader() {
                actions.push(Action::Propose(index));
            }
        }
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        let crashable_node = state.crashable_node;
        match action {
            Action::Deliver(key) => {
                let message = state.network.remove(&key)?;
                state.deliver(&message);
            }
            Action::Duplicate(key) => {
                state.remaining.duplicates -= 1;
                state.deliver(&previous.network[&key]);
            }
            Action::Persist => {
                let write = state.node_mut(crashable_node).pending_writes.remove(0);
                state.persist(crashable_node, &write);
            }
            Action::ElectionTimeout(index) => {
                state.remaining.election_timeouts -= 1;
                state.trigger_election(index);
            }
            Action::Crash => {
                state.remaining.crashes -= 1;
                let node = state.node_mut(crashable_node);
                *node = Node::start(node.now, node.persisted.clone());
            }
            Action::Propose(index) => {
                state.remaining.proposals -= 1;
                let id = 0;
                let bytes = 1;
                let command = state.remaining.proposals;
                state.handle_input(
                    index,
                    Input::Propose {
                        id,
                        size: bytes,
                        command,
                    },
                );
            }
        }

        // A delivery that changes nothing is equivalent to a lost message.
        let mut messages = state.network.keys();
        let has_new_messages = messages.any(|key| !previous.network.contains_key(key));
        (has_new_messages || state.nodes != previous.nodes).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("no safety violation", |_, state: &State| {
                state.violation.is_none()
            }),
            Property::sometimes("leaders in two terms", |_, state: &State| {
                state.leaders.len() > 1
            }),
        ];

        if self.replicates_entries {
            let is_committed = |_: &Self, state: &State| {
                let mut entries = state.committed.iter();
                entries.any(|entry| matches!(entry.payload, Payload::Command(_)))
            };
            properties.push(Property::sometimes("a command is committed", is_committed));
        }

        properties
    }
}

/// Explores all states. Panics if an `always` property is violated or a `sometimes` property is
/// never reached.
fn explore(replicates_entries: bool, budget: Budget) {
    let model = RaftModel {
        budget,
        replicates_entries,
    };
    let checker = model.checker().threads(2);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_bfs().join().assert_properties();
}

#[test]
fn at_most_one_leader_per_term_in_every_state() {
    explore(
        false,
        Budget {
            election_timeouts: 2,
            crashes: 1,
            duplicates: 1,
            proposals: 0,
        },
    );
}

#[test]
fn committed_entries_never_change_in_any_state() {
    explore(
        true,
        Budget {
            election_timeouts: 1,
            crashes: 1,
            duplicates: 0,
            proposals: 1,
        },
    );
}
