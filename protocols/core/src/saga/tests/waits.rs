//! Steps that sleep or wait for a signal.

use super::rules::{drain_outputs, finish_step};
use super::*;

const HOUR: Duration = Duration::from_secs(3_600);
const WAIT: usize = 1;

/// Returns a saga that has completed `reserve`, and then waits for an hour before `ship`.
fn waiting(kind: StepKind, deadline: Option<Duration>) -> Saga<char> {
    let mut saga = order(kind, deadline);
    assert_eq!(finish_step(&mut saga, 0, StepOutcome::Completed('r')), []);
    saga
}

fn order(kind: StepKind, deadline: Option<Duration>) -> Saga<char> {
    let graph = StepGraph::builder("order")
        .step("reserve", StepKind::Compensatable, [])
        .step("wait", kind, ["reserve"])
        .step("ship", StepKind::Retriable, ["wait"]);
    let config = Settings {
        deadline,
        ..Settings::default()
    };

    let mut plan = SagaPlan::clone(&plan(graph.build().expect("graph is valid"), &config));
    plan.set_wait(WAIT, HOUR);
    let mut saga = Saga::open(Duration::ZERO, Arc::new(plan), []);
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);

    saga
}

#[test]
fn end_of_a_wait_continues_or_compensates_by_its_kind() {
    for (kind, expected, signal) in [
        (StepKind::Sleep, Output::Execute(2), SignalState::Closed),
        (
            StepKind::OptionalSignal,
            Output::Execute(2),
            SignalState::TimedOut,
        ),
        (
            StepKind::Signal,
            Output::Compensate(0),
            SignalState::TimedOut,
        ),
    ] {
        let mut saga = waiting(kind, None);
        assert_eq!((saga.waits_until(), saga.is_durable()), (Some(HOUR), true));

        saga.handle_timeout(HOUR);
        saga.handle(HOUR, Input::Signal(WAIT, 'p'));
        assert_eq!(drain_outputs(&mut saga), [expected], "{kind:?}");
        assert_eq!((saga.signal(WAIT), saga.waits_until()), (signal, None));
    }
}

#[test]
fn first_signal_is_kept_whether_it_is_early_or_not() {
    for is_early in [false, true] {
        let mut saga = order(StepKind::Signal, None);
        let reserved = Input::StepFinished(0, StepOutcome::Completed('r'));
        let mut inputs = [reserved, Input::Signal(WAIT, 'p'), Input::Signal(WAIT, 'q')];
        inputs.rotate_left(usize::from(is_early));

        for input in inputs {
            saga.handle(Duration::ZERO, input);
        }

        assert_eq!(drain_outputs(&mut saga), [Output::Execute(2)]);
        assert_eq!(saga.signal(WAIT), SignalState::Received(&'p'));
        assert_eq!(saga.poll_timeout(), None);
    }
}

#[test]
fn deadline_ends_a_wait_even_if_both_have_passed() {
    for deadline in [HOUR / 2, HOUR * 2] {
        let mut saga = waiting(StepKind::Sleep, Some(deadline));
        assert_eq!(saga.waits_until(), Some(deadline.min(HOUR)));
        saga.handle_timeout(HOUR * 3);
        assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
    }
}

#[test]
fn cancellation_after_the_point_of_no_return_writes_nothing() {
    let mut saga = waiting(StepKind::Sleep, Some(HOUR * 2));
    saga.handle_timeout(HOUR);
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(2)]);
    saga.handle(HOUR, Input::Cancel);
    assert_eq!((saga.poll_output(), saga.poll_timeout()), (None, None));
}

#[test]
fn required_signal_must_precede_the_irreversible_steps() {
    let build = |kind| {
        let graph = StepGraph::builder("order").step("ship", StepKind::Retriable, []);
        graph.step("review", kind, ["ship"]).build()
    };
    let error = build(StepKind::Signal).expect_err("the timeout cannot compensate");
    assert!(error.to_string().contains("make the signal optional"));
    assert!(build(StepKind::OptionalSignal).is_ok());
}

#[test]
fn no_attempt_starts_after_the_deadline() {
    let config = Settings {
        deadline: Some(HOUR),
        ..Settings::default()
    };

    for (kind, expected) in [
        (StepKind::Pivot, Output::ResolveOrReject(0)),
        (StepKind::Compensatable, Output::Compensate(0)),
    ] {
        let graph = StepGraph::builder("order").step("charge", kind, []).build();
        let plan = plan(graph.expect("graph is valid"), &config);
        let started = [SagaLogRecord::StepStarted(0)];
        let recovered = Saga::<char>::open(2 * HOUR, Arc::clone(&plan), started);
        let mut paused = Saga::open(Duration::ZERO, plan, []);
        assert_eq!(drain_outputs(&mut paused), [Output::Execute(0)]);

        paused.handle(Duration::ZERO, Input::StepFinished(0, StepOutcome::Unknown));
        for mut saga in [recovered, paused] {
            saga.handle_timeout(2 * HOUR);
            assert_eq!(drain_outputs(&mut saga), std::slice::from_ref(&expected));
        }
    }
}
