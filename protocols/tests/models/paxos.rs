//! Model of single-decree Paxos with three nodes. Messages can be reordered, duplicated or lost,
//! and nodes can crash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::Quorum;
use greenroom_protocols_core::paxos::{
    AcceptorState, ImmediateMessage, Input, Message, Output, Paxos,
};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use stateright::{Checker, Model, Property};

#[derive(Clone, PartialEq, Hash, Debug)]
struct State {
    /// The state machine and the persisted state of each node.
    nodes: Vec<(Paxos<usize, char>, AcceptorState<usize, char>)>,
    /// Every message ever sent, as (sender, receiver, message), keyed by hash. Any of them can be
    /// delivered at any time.
    sent: BTreeMap<u64, (usize, usize, Message<usize, char>)>,
    /// Every value that any node has reported as chosen.
    chosen: BTreeSet<char>,
    /// The faults that may still occur.
    remaining: Budget,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
struct Budget {
    timeouts: u8,
    crashes: u8,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    /// Delivers the message with this hash.
    Deliver(u64),
    /// Delivers the message, and crashes the receiver before its resulting write is durable.
    DeliverAndCrash(u64),
    /// Fires the next timeout of this node.
    Timeout(usize),
}

fn open(id: usize, persisted: AcceptorState<usize, char>) -> Paxos<usize, char> {
    let members = Quorum::majority(0..3).expect("the member list is not empty");
    Paxos::open(id, members, persisted, ChaCha8Rng::seed_from_u64(0))
}

impl State {
    /// Handles all outputs of a node. Writes are durable at once if `is_durable`, and lost
    /// otherwise.
    fn drain_outputs(&mut self, index: usize, is_durable: bool) {
        while let Some(output) = self.nodes[index].0.poll_output() {
            match output {
                // Safety does not depend on these messages: they only save the receiver some round
                // trips.
                Output::Send(
                    _,
                    Message::Immediate(ImmediateMessage::Chosen(_) | ImmediateMessage::Nack(_)),
                ) => {}
                Output::Send(to, message) => {
                    let packet = (index, to, message);
                    let mut hasher = DefaultHasher::new();
                    packet.hash(&mut hasher);
                    self.sent.insert(hasher.finish(), packet);
                }
                Output::Persist(persisted) if is_durable => {
                    self.nodes[index].1 = persisted;
                    self.nodes[index].0.handle(Duration::ZERO, Input::Persisted);
                }
                Output::Persist(_) => {}
                Output::Chosen(value) => drop(self.chosen.insert(value)),
            }
        }
    }

    fn handle_input(&mut self, index: usize, input: Input<usize, char>, is_durable: bool) {
        self.nodes[index].0.handle(Duration::ZERO, input);
        self.drain_outputs(index, is_durable);
    }
}

impl Model for Budget {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = |id| (open(id, AcceptorState::default()), AcceptorState::default());
        let mut state = State {
            nodes: (0..3).map(node).collect(),
            sent: BTreeMap::new(),
            chosen: BTreeSet::new(),
            remaining: *self,
        };

        for (index, value) in [(0, 'a'), (1, 'b')] {
            state.handle_input(index, Input::Propose(value), true);
        }

        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // A node that knows the chosen value ignores further messages.
        let is_undecided = |to: usize| state.nodes[to].0.chosen().is_none();
        let deliverable = state
            .sent
            .iter()
            .filter(|(_, (_, to, _))| is_undecided(*to));

        for (key, _) in deliverable {
            actions.push(Action::Deliver(*key));
            if state.remaining.crashes > 0 {
                actions.push(Action::DeliverAndCrash(*key));
            }
        }

        if state.remaining.timeouts > 0 {
            actions.extend((0..3).map(Action::Timeout));
        }
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        match action {
            Action::Deliver(key) | Action::DeliverAndCrash(key) => {
                let (from, to, message) = state.sent[&key].clone();
                let should_crash = matches!(action, Action::DeliverAndCrash(_));
                state.handle_input(to, Input::Received(from, message), !should_crash);

                if should_crash {
                    state.remaining.crashes -= 1;
                    state.nodes[to].0 = open(to, state.nodes[to].1.clone());
                }
            }
            Action::Timeout(index) => {
                state.remaining.timeouts -= 1;
                let paxos = &mut state.nodes[index].0;
                let now = paxos.poll_timeout()?;
                paxos.handle_timeout(now);
                state.drain_outputs(index, true);

                if state.sent == previous.sent {
                    // The timeout only retransmitted earlier messages.
                    return None;
                }
            }
        }

        (state != *previous).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one value is chosen", |_, state: &State| {
                state.chosen.len() < 2
            }),
            Property::sometimes("value a is chosen", |_, state: &State| {
                state.chosen.contains(&'a')
            }),
            Property::sometimes("value b is chosen", |_, state: &State| {
                state.chosen.contains(&'b')
            }),
        ]
    }
}

#[test]
fn at_most_one_value_is_chosen_in_every_state() {
    for (timeouts, crashes) in [(1, 0), (0, 1)] {
        let model = Budget { timeouts, crashes };
        let checker = model.checker().threads(2).spawn_bfs().join();
        checker.assert_properties();
    }
}
