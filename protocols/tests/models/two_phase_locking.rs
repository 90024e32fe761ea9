//! Model of two transactions that lock the one row of each of two participants. Messages can be
//! reordered, duplicated or lost, and one node can time out or crash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::two_phase::{
    BranchOutcome, Coordinator, CoordinatorInput, CoordinatorLog, CoordinatorOutput, Decision,
    Message, Participant, ParticipantInput, ParticipantLog, ParticipantOutput, ParticipantRecord,
    TwoPhaseConfig, Vote,
};
use stateright::{Checker, HasDiscoveries, Model, Property};

/// The node indices of the coordinators. Each has one transaction, which its index identifies.
const COORDINATORS: [usize; 2] = [0, 1];
const PARTICIPANTS: [usize; 2] = [2, 3];

const SERIALIZABLE: &str = "the committed transactions are serializable";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Access {
    Read,
    Write,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum ReleaseReads {
    AtDecision,
    AtVote,
}

#[derive(Debug, Clone, Copy)]
struct LockingModel {
    /// What each transaction does at each participant.
    accesses: [[Access; 2]; 2],
    release_reads: ReleaseReads,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct State {
    coordinators: [(Coordinator<usize, Access>, CoordinatorLog<usize>); 2],
    rows: [Row; 2],
    /// Every message ever sent, as (sender, receiver, message), keyed by hash. Any of them can be
    /// delivered at any time.
    sent: BTreeMap<u64, (usize, usize, Message<usize, Access>)>,
    committed: BTreeSet<usize>,
    has_had_fault: bool,
}

/// A participant and its resource.
#[derive(Debug, Clone, PartialEq, Hash)]
struct Row {
    machine: Participant<usize, Access>,
    log: ParticipantLog<usize>,
    /// The lock of each transaction that has one.
    locks: BTreeMap<usize, Access>,
    /// The request that waits for a lock.
    waiting: Option<(ParticipantRecord<usize>, Access)>,
    /// The transactions that have accessed the row, in that order.
    history: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Deliver(u64),
    Crash(usize),
    Timeout(usize),
}

fn config() -> TwoPhaseConfig {
    // A single timeout is enough to abort the prepare phase.
    let config = TwoPhaseConfig::default();
    let resend_interval = config.values().resend_interval;
    config.prepare_timeout(resend_interval)
}

fn open_coordinator(
    index: usize,
    epoch: u64,
    log: CoordinatorLog<usize>,
) -> Coordinator<usize, Access> {
    Coordinator::open(Duration::ZERO, index, epoch, log, config())
}

impl Row {
    fn new() -> Self {
        Self {
            machine: Participant::open(Duration::ZERO, ParticipantLog::default(), config()),
            log: ParticipantLog::default(),
            locks: BTreeMap::new(),
            waiting: None,
            history: Vec::new(),
        }
    }

    /// Prepares the waiting request, unless another transaction holds a conflicting lock.
    fn grant(&mut self, release_reads: ReleaseReads) {
        let locks = &self.locks;
        let is_compatible = |(_, access): &mut (_, Access)| {
            let mut held = locks.values();
            held.all(|held| (*held, *access) == (Access::Read, Access::Read))
        };
        let Some((record, access)) = self.waiting.take_if(is_compatible) else {
            return;
        };

        let id = record.id().clone();
        self.log.apply(&record);
        self.history.push(id.coordinator);
        if access == Access::Write || release_reads == ReleaseReads::AtDecision {
            self.locks.insert(id.coordinator, access);
        }

        let prepared = ParticipantInput::Prepared(id, Vote::Yes);
        self.machine.handle(Duration::ZERO, prepared);
    }
}

impl State {
    fn send(&mut self, from: usize, to: usize, message: Message<usize, Access>) {
        let packet = (from, to, message);
        let mut hasher = DefaultHasher::new();
        packet.hash(&mut hasher);
        self.sent.insert(hasher.finish(), packet);
    }

    fn drain_coordinator(&mut self, index: usize) {
        while let Some(output) = self.coordinators[index].0.poll_output() {
            match output {
                CoordinatorOutput::Send(to, message) => self.send(index, to, message),
                CoordinatorOutput::Persist { seq, record, .. } => {
                    let (coordinator, log) = &mut self.coordinators[index];
                    log.apply(&record);
                    coordinator.handle(Duration::ZERO, CoordinatorInput::Persisted(seq));
                }
                CoordinatorOutput::PersistConditional { .. } => unreachable!("none is conditional"),
                CoordinatorOutput::Decided(..) => {}
            }
        }
    }

    fn drain_participant(&mut self, index: usize, release_reads: ReleaseReads) {
        while let Some(output) = self.rows[index - 2].machine.poll_output() {
            let row = &mut self.rows[index - 2];
            match output {
                ParticipantOutput::Send(to, message) => self.send(index, to, message),
                ParticipantOutput::Prepare(record, access) => {
                    assert!(row.waiting.is_none(), "the other one holds the lock");
                    row.waiting = Some((record, access));
                    row.grant(release_reads);
                }
                ParticipantOutput::Finish { record, .. } => {
                    let id = record.id().clone();
                    let commit = BranchOutcome::Decided(Decision::Commit);
                    if record == ParticipantRecord::Finished(id.clone(), commit) {
                        self.committed.insert(id.coordinator);
                    }

                    row.log.apply(&record);
                    row.locks.remove(&id.coordinator);
                    row.machine
                        .handle(Duration::ZERO, ParticipantInput::Finished(id));
                    row.grant(release_reads);
                }
                ParticipantOutput::PreparedStateLost(id) => panic!("{id:?} was lost"),
            }
        }
    }
}

impl Model for LockingModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let log = CoordinatorLog::default;
        let mut state = State {
            coordinators: COORDINATORS.map(|index| (open_coordinator(index, 0, log()), log())),
            rows: [Row::new(), Row::new()],
            sent: BTreeMap::new(),
            committed: BTreeSet::new(),
            has_had_fault: false,
        };

        for index in COORDINATORS {
            let operations = PARTICIPANTS.into_iter().zip(self.accesses[index]).collect();
            let begin = CoordinatorInput::Begin { id: 0, operations };
            state.coordinators[index].0.handle(Duration::ZERO, begin);
            state.drain_coordinator(index);
        }

        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(state.sent.keys().copied().map(Action::Deliver));
        if !state.has_had_fault {
            actions.extend((0..4).flat_map(|node| [Action::Crash(node), Action::Timeout(node)]));
        }
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        state.has_had_fault |= !matches!(action, Action::Deliver(_));
        let node = match action {
            Action::Deliver(key) => state.sent[&key].1,
            Action::Crash(node) | Action::Timeout(node) => node,
        };

        if let Some((coordinator, log)) = state.coordinators.get_mut(node) {
            match action {
                Action::Deliver(key) => {
                    let (from, _, message) = state.sent[&key].clone();
                    coordinator.handle(Duration::ZERO, CoordinatorInput::Received(from, message));
                }
                Action::Crash(_) => *coordinator = open_coordinator(node, 1, log.clone()),
                Action::Timeout(_) => coordinator.handle_timeout(coordinator.poll_timeout()?),
            }
            state.drain_coordinator(node);
        } else {
            let row = &mut state.rows[node - 2];
            match action {
                Action::Deliver(key) => {
                    let (from, _, message) = state.sent[&key].clone();
                    let received = ParticipantInput::Received(from, message);
                    row.machine.handle(Duration::ZERO, received);
                }
                Action::Crash(_) => {
                    row.machine = Participant::open(Duration::ZERO, row.log.clone(), config());
                    row.waiting = None;
                }
                Action::Timeout(_) => row.machine.handle_timeout(row.machine.poll_timeout()?),
            }
            state.drain_participant(node, self.release_reads);
        }

        (state != *previous).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            // The transactions conflict at both rows, so they must have the same order at both.
            Property::always(SERIALIZABLE, |_, state: &State| {
                state.committed.len() < 2 || state.rows[0].history == state.rows[1].history
            }),
            Property::always("there is no deadlock", |_, state: &State| {
                state.rows.iter().any(|row| row.waiting.is_none())
            }),
            Property::sometimes("a transaction waits", |_, state: &State| {
                state.rows.iter().any(|row| row.waiting.is_some())
            }),
            Property::sometimes("both commit", |_, state: &State| state.committed.len() == 2),
        ]
    }
}

/// Each transaction checks the row that the other one changes.
const WRITE_SKEW: [[Access; 2]; 2] = [[Access::Read, Access::Write], [Access::Write, Access::Read]];

fn check(accesses: [[Access; 2]; 2], release_reads: ReleaseReads) -> impl Checker<LockingModel> {
    let model = LockingModel {
        accesses,
        release_reads,
    };
    let checker = model.checker().threads(2);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_bfs().join()
}

#[test]
fn transactions_are_serializable_and_never_deadlock() {
    for accesses in [WRITE_SKEW, [[Access::Write; 2]; 2]] {
        check(accesses, ReleaseReads::AtDecision).assert_properties();
    }
}

#[test]
fn model_finds_write_skew_if_a_reader_unlocks_at_its_vote() {
    check(WRITE_SKEW, ReleaseReads::AtVote).assert_any_discovery(SERIALIZABLE);
}
