//! Model of a saga whose steps succeed, are refused or lose their replies, in any order, whose
//! signals race with their timeouts, and whose orchestrator can crash.

use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;
use greenroom_protocols_core::saga::{
    Input, Output, Saga, SagaLogRecord, SagaOutcome, SagaPlan, SignalState, StepGraph, StepKind,
    StepLimits, StepOutcome,
};
use stateright::{Checker, HasDiscoveries, Model, Property};

struct SagaModel {
    definition: Arc<StepGraph>,
    crashes: u8,
    /// Maximum number of lost replies.
    lost_replies: u8,
}

/// The state of a step at its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Effect {
    None,
    Applied,
    /// Not applied, or compensated. The receiver rejects any later attempt.
    Refused,
}

#[derive(Debug, Clone, PartialEq, Hash)]
struct State {
    saga: Saga<()>,
    now: Duration,
    persisted: Vec<SagaLogRecord<()>>,
    pending_write: Option<(u64, Vec<SagaLogRecord<()>>)>,
    /// Requests that were sent to receivers and are not yet executed.
    pending_requests: Vec<Output<()>>,
    effects: Vec<Effect>,
    outcome: Option<SagaOutcome>,
    crashes: u8,
    lost_replies: u8,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    /// Executes this pending request and replies. The receiver refuses if the flag is set.
    Reply(usize, bool),
    /// Executes this pending request and loses the reply.
    LoseReply(usize),
    Persist,
    Crash,
    /// Fires the next timer.
    Timeout,
    Signal(usize),
}

impl State {
    fn drain_outputs(&mut self) {
        while let Some(output) = self.saga.poll_output() {
            match output {
                Output::Persist(seq, records) => self.pending_write = Some((seq, records)),
                Output::Finished(outcome) => self.outcome = Some(outcome),
                Output::CompensationStuck(_) => {}
                output => self.pending_requests.push(output),
            }
        }
    }

    /// Applies `request` at its receiver, and returns the reply as an input for the saga.
    fn execute(&mut self, request: &Output<()>, refuses: bool) -> Option<Input<()>> {
        let (Output::Execute(step) | Output::ResolveOrReject(step) | Output::Compensate(step)) =
            *request
        else {
            return None;
        };

        let effect = &mut self.effects[step];
        *effect = match (request, *effect) {
            (Output::Execute(_), Effect::None) if refuses => Effect::Refused,
            (Output::Execute(_), Effect::None) => Effect::Applied,
            (Output::Compensate(_), _) | (Output::ResolveOrReject(_), Effect::None) => {
                Effect::Refused
            }
            (_, unchanged) => unchanged,
        };

        Some(match (request, *effect) {
            (Output::Compensate(_), _) => Input::CompensationFinished(step, true),
            (_, Effect::Applied) => Input::StepFinished(step, StepOutcome::Completed(())),
            _ => Input::StepFinished(step, StepOutcome::Refused),
        })
    }
}

impl SagaModel {
    fn open(&self, records: &[SagaLogRecord<()>]) -> Saga<()> {
        let limits = StepLimits {
            max_attempts: 1,
            ..StepLimits::default()
        };
        let plan = SagaPlan::new(Arc::clone(&self.definition), |_| limits);
        Saga::open(Duration::ZERO, Arc::new(plan), records.iter().cloned())
    }
}

impl Model for SagaModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            saga: self.open(&[]),
            now: Duration::ZERO,
            persisted: Vec::new(),
            pending_write: None,
            pending_requests: Vec::new(),
            effects: vec![Effect::None; self.definition.steps().count()],
            outcome: None,
            crashes: self.crashes,
            lost_replies: self.lost_replies,
        };

        state.drain_outputs();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (index, request) in state.pending_requests.iter().enumerate() {
            actions.push(Action::Reply(index, false));

            // A temporary refusal of a retriable step is equivalent to a lost reply.
            if let Output::Execute(step) = request
                && self.definition.kind_of(*step) != Some(StepKind::Retriable)
            {
                actions.push(Action::Reply(index, true));
            }

            if state.lost_replies > 0 {
                actions.push(Action::LoseReply(index));
            }
        }

        if state.pending_write.is_some() {
            actions.push(Action::Persist);
        }

        if state.crashes > 0 && state.outcome.is_none() {
            actions.push(Action::Crash);
        }

        if state.saga.poll_timeout().is_some() {
            actions.push(Action::Timeout);
        }

        let is_open = |step: &usize| state.saga.signal(*step) == SignalState::Open;
        actions.extend((0..state.effects.len()).filter(is_open).map(Action::Signal));
    }

    fn next_state(&self, previous: &State, action: Action) -> Option<State> {
        let mut state = previous.clone();
        match action {
            Action::Reply(index, refuses) => {
                let request = state.pending_requests.remove(index);
                let input = state.execute(&request, refuses)?;
                state.saga.handle(state.now, input);
            }
            Action::LoseReply(index) => {
                state.lost_replies -= 1;
                let request = state.pending_requests.remove(index);
                let input = match state.execute(&request, false)? {
                    Input::StepFinished(step, _) => Input::StepFinished(step, StepOutcome::Unknown),
                    Input::CompensationFinished(step, _) => {
                        Input::CompensationFinished(step, false)
                    }
                    _ => return None,
                };

                state.saga.handle(state.now, input);
            }
            Action::Persist => {
                let (seq, records) = state.pending_write.take()?;
                state.persisted.extend(records);
                state.saga.handle(state.now, Input::Persisted(seq));
            }
            Action::Crash => {
                state.crashes -= 1;

                // Pending steps may still be executed, but their replies are lost.
                for request in std::mem::take(&mut state.pending_requests) {
                    if matches!(request, Output::Execute(_)) {
                        state.execute(&request, false);
                    }
                }

                state.pending_write = None;
                state.now = Duration::ZERO;
                state.saga = self.open(&state.persisted);
            }
            Action::Signal(step) => state.saga.handle(state.now, Input::Signal(step, ())),
            Action::Timeout => {
                state.now = state.saga.poll_timeout()?;
                state.saga.handle_timeout(state.now);
            }
        }

        state.drain_outputs();
        (state != *previous).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "outcome matches all steps",
                |model: &Self, state: &State| {
                    let steps = model.definition.describe().zip(&state.effects);
                    let mut effects = steps
                        .filter(|(step, _)| !step.1.is_wait())
                        .map(|(_, effect)| effect);
                    match state.outcome {
                        None => true,
                        Some(SagaOutcome::Completed) => {
                            effects.all(|effect| *effect == Effect::Applied)
                        }
                        Some(SagaOutcome::Compensated) => {
                            effects.all(|effect| *effect != Effect::Applied)
                        }
                    }
                },
            ),
            Property::always(
                "a signal or its timeout wins",
                |model: &Self, state: &State| {
                    (0..state.effects.len()).all(|step| {
                        let has = |record| state.persisted.contains(&record);
                        let is_signaled = has(SagaLogRecord::Signaled(step, ()));
                        let is_required = model.definition.kind_of(step) == Some(StepKind::Signal);
                        let is_completed = state.outcome == Some(SagaOutcome::Completed);
                        match is_signaled {
                            true => !has(SagaLogRecord::WaitElapsed(step)),
                            false => !(is_required && is_completed),
                        }
                    })
                },
            ),
            Property::always(
                "no deadlock before the saga finishes",
                |model, state: &State| {
                    let mut actions = Vec::new();
                    model.actions(state, &mut actions);
                    actions.retain(|action| !matches!(action, Action::Crash | Action::Signal(_)));
                    state.outcome.is_some() || !actions.is_empty()
                },
            ),
            Property::sometimes("the saga completes", |_, state: &State| {
                state.outcome == Some(SagaOutcome::Completed)
            }),
            Property::sometimes("the saga is compensated", |_, state: &State| {
                state.outcome == Some(SagaOutcome::Compensated)
            }),
        ]
    }
}

#[test]
fn saga_completes_or_compensates_all_steps_in_every_state() {
    let trip = StepGraph::builder("trip")
        .step("hotel", StepKind::Compensatable, [])
        .step("flight", StepKind::Compensatable, [])
        .step("payment", StepKind::Pivot, ["hotel", "flight"])
        .step("tickets", StepKind::Retriable, ["payment"]);

    let order = StepGraph::builder("order")
        .step("reserve", StepKind::Compensatable, [])
        .step("approval", StepKind::Signal, ["reserve"])
        .step("payment", StepKind::Pivot, ["approval"])
        .step("review", StepKind::OptionalSignal, ["payment"]);

    for definition in [trip, order] {
        let model = SagaModel {
            definition: Arc::new(definition.build().expect("the definition is valid")),
            crashes: 2,
            lost_replies: 2,
        };
        let checker = model.checker().threads(2);
        let checker = checker.finish_when(HasDiscoveries::AnyFailures);
        checker.spawn_bfs().join().assert_properties();
    }
}
