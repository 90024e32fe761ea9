//! Model of two-phase commit with two participants. Messages can be reordered, duplicated or lost,
//! and any node can crash, including the coordinator.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::two_phase::{
    BranchOutcome, Coordinator, CoordinatorInput, CoordinatorLog, CoordinatorOutput, Decision,
    Message, NoVoteReason, Participant, ParticipantInput, ParticipantLog, ParticipantOutput,
    ParticipantRecord, Presumption, TwoPhaseConfig, Vote,
};
use stateright::{Checker, HasDiscoveries, Model, Property};

/// Node index of the coordinator. The participants have the following indices.
const COORDINATOR: usize = 0;

#[derive(Debug, Clone, Copy)]
struct TwoPhaseModel {
    presumption: Presumption,
    /// Whether the second participant votes no.
    second_votes_no: bool,
    timeouts: u8,
    crashes: u8,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct State {
    coordinator: Coordinator<usize, Vote>,
    coordinator_log: CoordinatorLog<usize>,
    epoch: u64,
    participants: Vec<ParticipantNode>,
    /// Every message ever sent, as (sender, receiver, message), keyed by hash. Any of them can be
    /// delivered at any time.
    sent: BTreeMap<u64, (usize, usize, Message<usize, Vote>)>,
    /// The result reported to the client: `true` for a commit.
    client_result: Option<bool>,
    violation: Option<&'static str>,
    timeouts: u8,
    crashes: u8,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct ParticipantNode {
    machine: Participant<usize, Vote>,
    log: ParticipantLog<usize>,
    is_prepared: bool,
    decision: Option<Decision>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Deliver(u64),
    /// Delivers the message, and crashes the receiver before its resulting write is durable.
    DeliverAndCrash(u64),
    Crash(usize),
    /// Fires the next timeout of this node.
    Timeout(usize),
}

impl TwoPhaseModel {
    fn config(self) -> TwoPhaseConfig {
        TwoPhaseConfig::default()
            .presumption(self.presumption)
            // A single timeout is enough to abort the prepare phase.
            .prepare_timeout(TwoPhaseConfig::default().values().resend_interval)
    }

    fn restart(self, state: &mut State, index: usize) {
        let config = self.config();
        if index == COORDINATOR {
            state.epoch += 1;
            let epoch = state.epoch;
            let coordinator_log = state.coordinator_log.clone();
            state.coordinator =
                Coordinator::open(Duration::ZERO, COORDINATOR, epoch, coordinator_log, config);
        } else {
            let participant = &mut state.participants[index - 1];
            participant.machine =
                Participant::open(Duration::ZERO, participant.log.clone(), config);
        }
    }
}

impl State {
    fn send(&mut self, from: usize, to: usize, message: Message<usize, Vote>) {
        let packet = (from, to, message);
        let mut hasher = DefaultHasher::new();
        packet.hash(&mut hasher);
        self.sent.insert(hasher.finish(), packet);
    }

    /// Handles the outputs of a node. Unless `is_durable`, stops at the first write, which is lost.
    fn drain_outputs(&mut self, index: usize, is_durable: bool) {
        if index != COORDINATOR {
            return self.drain_participant_outputs(index, is_durable);
        }

        while let Some(output) = self.coordinator.poll_output() {
            match output {
                CoordinatorOutput::Send(to, message) => self.send(COORDINATOR, to, message),
                CoordinatorOutput::Persist { .. } if !is_durable => return,
                CoordinatorOutput::Persist {
                    seq: number,
                    record,
                    ..
                } => {
                    self.coordinator_log.apply(&record);
                    let persisted = CoordinatorInput::Persisted(number);
                    self.coordinator.handle(Duration::ZERO, persisted);
                }
                CoordinatorOutput::PersistConditional { .. } => unreachable!("none is conditional"),
                CoordinatorOutput::Decided(_, result) => self.client_result = Some(result.is_ok()),
            }
        }
    }

    fn drain_participant_outputs(&mut self, index: usize, is_durable: bool) {
        while let Some(output) = self.participants[index - 1].machine.poll_output() {
            let participant = &mut self.participants[index - 1];
            let input = match output {
                ParticipantOutput::Send(to, message) => {
                    self.send(index, to, message);
                    continue;
                }
                ParticipantOutput::PreparedStateLost(_) => {
                    self.violation = Some("a participant lost its prepared state");
                    continue;
                }
                ParticipantOutput::Prepare(..) | ParticipantOutput::Finish { .. }
                    if !is_durable =>
                {
                    return;
                }
                ParticipantOutput::Prepare(entry, vote) => {
                    let id = entry.id().clone();
                    if vote == Vote::Yes {
                        participant.log.apply(&entry);
                        participant.is_prepared = true;
                    }

                    ParticipantInput::Prepared(id, vote)
                }
                ParticipantOutput::Finish { record: entry, .. } => {
                    participant.log.apply(&entry);
                    if let ParticipantRecord::Finished(_, BranchOutcome::Decided(decision)) = &entry
                        && participant.is_prepared
                        && participant
                            .decision
                            .replace(*decision)
                            .is_some_and(|earlier| earlier != *decision)
                    {
                        self.violation = Some("a participant reversed its decision");
                    }

                    ParticipantInput::Finished(entry.id().clone())
                }
            };

            participant.machine.handle(Duration::ZERO, input);
        }
    }
}

impl Model for TwoPhaseModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let config = self.config();
        let participant = || ParticipantNode {
            machine: Participant::open(Duration::ZERO, ParticipantLog::default(), config.clone()),
            log: ParticipantLog::default(),
            is_prepared: false,
            decision: None,
        };

        let coordinator_log = CoordinatorLog::default();
        let mut state = State {
            coordinator: Coordinator::open(
                Duration::ZERO,
                COORDINATOR,
                0,
                coordinator_log,
                self.config(),
            ),
            coordinator_log: CoordinatorLog::default(),
            epoch: 0,
            participants: vec![participant(), participant()],
            sent: BTreeMap::new(),
            client_result: None,
            violation: None,
            timeouts: self.timeouts,
            crashes: self.crashes,
        };

        let second = match self.second_votes_no {
            true => Vote::No(NoVoteReason::LockConflict),
            false => Vote::Yes,
        };

        let operations = [(1, Vote::Yes), (2, second)].into();
        let begin = CoordinatorInput::Begin { id: 0, operations };
        state.coordinator.handle(Duration::ZERO, begin);
        state.drain_outputs(COORDINATOR, true);

        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(state.sent.keys().copied().map(Action::Deliver));
        if state.crashes > 0 {
            actions.extend(state.sent.keys().copied().map(Action::DeliverAndCrash));
            actions.extend((0..3).map(Action::Crash));
        }

        if state.timeouts > 0 {
            actions.extend((0..3).map(Action::Timeout));
        }
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        match action {
            Action::Deliver(key) | Action::DeliverAndCrash(key) => {
                let (from, to, message) = state.sent[&key].clone();
                match to {
                    COORDINATOR => {
                        let received = CoordinatorInput::Received(from, message);
                        state.coordinator.handle(Duration::ZERO, received);
                    }
                    to => {
                        let received = ParticipantInput::Received(from, message);
                        let participant = &mut state.participants[to - 1];
                        participant.machine.handle(Duration::ZERO, received);
                    }
                }

                let should_crash = matches!(action, Action::DeliverAndCrash(_));
                state.drain_outputs(to, !should_crash);

                if should_crash {
                    state.crashes -= 1;
                    self.restart(&mut state, to);
                    state.drain_outputs(to, true);
                }
            }
            Action::Crash(index) => {
                state.crashes -= 1;
                self.restart(&mut state, index);
                state.drain_outputs(index, true);
            }
            Action::Timeout(index) => {
                state.timeouts -= 1;
                if index == COORDINATOR {
                    let now = state.coordinator.poll_timeout()?;
                    state.coordinator.handle_timeout(now);
                } else {
                    let machine = &mut state.participants[index - 1].machine;
                    let now = machine.poll_timeout()?;
                    machine.handle_timeout(now);
                }

                state.drain_outputs(index, true);
            }
        }

        (state != *previous).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("no safety violation", |_, state: &State| {
                state.violation.is_none()
            }),
            Property::always("all decisions agree", |_, state: &State| {
                let client_decision = state.client_result.map(|is_committed| match is_committed {
                    true => Decision::Commit,
                    false => Decision::Abort,
                });
                let participants = state.participants.iter();
                let decisions: Vec<_> = participants
                    .filter_map(|participant| participant.decision)
                    .chain(client_decision)
                    .collect();
                decisions.windows(2).all(|pair| pair[0] == pair[1])
            }),
            Property::sometimes("the transaction aborts", |_, state: &State| {
                state.participants[0].decision == Some(Decision::Abort)
            }),
        ];

        if !self.second_votes_no {
            let is_committed = |_: &Self, state: &State| {
                let mut participants = state.participants.iter();
                participants.all(|participant| participant.decision == Some(Decision::Commit))
            };
            properties.push(Property::sometimes("the transaction commits", is_committed));
        }

        properties
    }
}

#[test]
fn all_nodes_reach_the_same_decision_in_every_state() {
    for presumption in [Presumption::Abort, Presumption::Commit] {
        for second_votes_no in [false, true] {
            let model = TwoPhaseModel {
                presumption,
                second_votes_no,
                timeouts: 2,
                crashes: 2,
            };

            let checker = model.checker().threads(2);
            let checker = checker.finish_when(HasDiscoveries::AnyFailures);
            checker.spawn_bfs().join().assert_properties();
        }
    }
}
