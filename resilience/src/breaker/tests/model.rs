//! Compares the state machine with a reference model, exhaustively for short sequences and randomly
//! for long ones.

use std::collections::VecDeque;

use greenroom_support::effort;
use proptest::prelude::*;

use super::*;
use crate::breaker::{BreakerState, Window};

/// The parameters of a breaker with a failure rate threshold and a count-based window.
#[derive(Debug, Clone, Copy)]
struct ModelParams {
    rate: f64,
    window: u32,
    min_calls: u32,
    trials: u32,
}

impl ModelParams {
    fn config(self) -> CircuitBreakerConfig {
        CircuitBreakerConfig::failure_rate(self.rate)
            .window(Window::calls(self.window))
            .min_calls(self.min_calls)
            .open_duration(ms(10))
            .half_open(HalfOpen::Calls(self.trials))
            .half_open_timeout(ms(25))
    }
}

/// A reference breaker that stores every result recorded in its current state.
#[derive(Debug, Clone)]
struct Model {
    params: ModelParams,
    generation: u32,
    phase: Phase,
}

#[derive(Debug, Clone)]
enum Phase {
    Closed {
        failed: Vec<bool>,
    },
    Open {
        until: Duration,
    },
    HalfOpen {
        since: Duration,
        admitted: u32,
        failed: Vec<bool>,
    },
}

impl Model {
    fn transition_to(&mut self, phase: Phase) {
        self.generation += 1;
        self.phase = phase;
    }

    fn open(&mut self, now: Duration) {
        self.transition_to(Phase::Open {
            until: now + ms(10),
        });
    }

    fn acquire(&mut self, now: Duration) -> Option<u32> {
        if let Phase::HalfOpen {
            since, admitted, ..
        } = self.phase
            && admitted == self.params.trials
            && now >= since + ms(25)
        {
            self.open(now);
        }

        if let Phase::Open { until } = self.phase
            && now >= until
        {
            let since = now;
            let admitted = 0;
            let failed = Vec::new();
            self.transition_to(Phase::HalfOpen {
                since,
                admitted,
                failed,
            });
        }

        match &mut self.phase {
            Phase::Closed { .. } => Some(self.generation),
            Phase::Open { .. } => None,
            Phase::HalfOpen { admitted, .. } if *admitted == self.params.trials => None,
            Phase::HalfOpen {
                since, admitted, ..
            } => {
                *since = now;
                *admitted += 1;
                Some(self.generation)
            }
        }
    }

    fn record(&mut self, generation: u32, classification: Classification, now: Duration) {
        if generation != self.generation {
            return;
        }

        let too_many = |failed: &[bool], total: usize| {
            let count = failed.iter().filter(|failed| **failed).count();
            count > 0 && count as f64 / total as f64 >= self.params.rate
        };

        match &mut self.phase {
            Phase::Open { .. } => unreachable!("an open breaker issues no permits"),
            Phase::Closed { .. } if classification == Classification::Ignored => {}
            Phase::HalfOpen { admitted, .. } if classification == Classification::Ignored => {
                *admitted -= 1
            }
            Phase::Closed { failed } => {
                failed.push(classification.is_failure());
                let start = failed.len().saturating_sub(self.params.window as usize);
                let last = &failed[start..];
                if last.len() >= self.params.min_calls as usize && too_many(last, last.len()) {
                    self.open(now);
                }
            }
            Phase::HalfOpen { failed, .. } => {
                failed.push(classification.is_failure());
                let trials = self.params.trials as usize;
                if too_many(failed, trials) {
                    self.open(now);
                } else if failed.len() == trials {
                    self.transition_to(Phase::Closed { failed: Vec::new() });
                }
            }
        }
    }

    fn state(&self) -> BreakerState {
        match self.phase {
            Phase::Closed { .. } => BreakerState::Closed,
            Phase::Open { .. } => BreakerState::Open,
            Phase::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Acquire,
    /// Completes the oldest or the newest in-flight call.
    Complete {
        oldest: bool,
        classification: Classification,
    },
    Wait(u64),
}

/// The state machine, the reference model and their in-flight calls.
#[derive(Clone)]
struct ModelRun {
    harness: Harness,
    model: Model,
    in_flight: VecDeque<(u64, u32)>,
}

impl ModelRun {
    fn new(params: ModelParams) -> Self {
        Self {
            harness: Harness::new(params.config()),
            model: Model {
                params,
                generation: 0,
                phase: Phase::Closed { failed: Vec::new() },
            },
            in_flight: VecDeque::new(),
        }
    }

    fn step(&mut self, step: Step) {
        let now = self.harness.now;
        match step {
            Step::Acquire => {
                let admitted = self.harness.acquire().ok();
                let expected = self.model.acquire(now);
                assert_eq!(admitted.is_some(), expected.is_some());

                if let (Some(permit), Some(generation)) = (admitted, expected) {
                    self.in_flight.push_back((permit.generation(), generation));
                }
            }
            Step::Complete {
                oldest,
                classification,
            } => {
                let call = match oldest {
                    true => self.in_flight.pop_front(),
                    false => self.in_flight.pop_back(),
                };
                if let Some((permit, generation)) = call {
                    self.harness.record(Permit::new(permit), classification);
                    self.model.record(generation, classification, now);
                }
            }
            Step::Wait(millis) => self.harness.now += ms(millis),
        }

        assert_eq!(self.harness.core.state(), self.model.state());
    }
}

const PARAMS: ModelParams = ModelParams {
    rate: 0.5,
    window: 2,
    min_calls: 2,
    trials: 2,
};

#[test]
fn all_seven_step_sequences_match_model() {
    let complete = |oldest, classification| Step::Complete {
        oldest,
        classification,
    };

    let steps = [
        Step::Acquire,
        complete(true, Classification::Success),
        complete(true, Classification::Unknown),
        complete(false, Classification::Success),
        complete(false, Classification::Refused),
        complete(true, Classification::Ignored),
        Step::Wait(10),
    ];

    // Also explore from an open breaker, because opening it would use up most of the depth.
    let mut run = ModelRun::new(PARAMS);
    for step in [
        Step::Acquire,
        Step::Acquire,
        steps[2],
        Step::Acquire,
        steps[2],
    ] {
        run.step(step);
    }

    assert_eq!(run.model.state(), BreakerState::Open);
    let mut states = Vec::new();
    for (run, depth) in [(ModelRun::new(PARAMS), 7), (run, 7)] {
        explore(&run, &steps, depth, &mut states);
    }

    for state in [
        BreakerState::Closed,
        BreakerState::Open,
        BreakerState::HalfOpen,
    ] {
        assert!(states.contains(&state), "{state} was never reached");
    }
}

fn explore(run: &ModelRun, steps: &[Step], depth: usize, reached: &mut Vec<BreakerState>) {
    if !reached.contains(&run.model.state()) {
        reached.push(run.model.state());
    }

    if depth == 0 {
        return;
    }

    for &step in steps {
        if matches!(step, Step::Complete { .. }) && run.in_flight.is_empty() {
            continue;
        }

        let mut run = run.clone();
        run.step(step);
        explore(&run, steps, depth - 1, reached);
    }
}

fn any_step() -> impl Strategy<Value = Step> {
    let classification = prop::sample::select(&[
        Classification::Success,
        Classification::Success,
        Classification::Refused,
        Classification::Unknown,
        Classification::Ignored,
    ]);

    let complete =
        (any::<bool>(), classification).prop_map(|(oldest, classification)| Step::Complete {
            oldest,
            classification,
        });

    prop_oneof![
        4 => Just(Step::Acquire),
        4 => complete,
        1 => (0_u64..30).prop_map(Step::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn long_random_sequences_match_model(
        rate in 0.05..=1.0,
        window in 1_u32..12,
        min_calls in 1_u32..12,
        trials in 1_u32..6,
        steps in prop::collection::vec(any_step(), 0..300),
    ) {
        let min_calls = min_calls.min(window);
        let mut run = ModelRun::new(ModelParams { rate, window, min_calls, trials });
        steps.into_iter().for_each(|step| run.step(step));
    }
}
