//! Unit tests of individual saga rules.

use super::*;

/// Returns a new saga with three steps: hotel (compensatable), payment (pivot) and tickets
/// (retriable).
fn trip(config: &Settings) -> Saga<char> {
    recover_trip(config, [])
}

/// Returns the `trip` saga, recovered from `records`.
fn recover_trip<const N: usize>(
    config: &Settings,
    records: [SagaLogRecord<char>; N],
) -> Saga<char> {
    let trip = StepGraph::builder("trip")
        .step("hotel", StepKind::Compensatable, [])
        .step("payment", StepKind::Pivot, ["hotel"])
        .step("tickets", StepKind::Retriable, ["payment"]);
    let trip = trip.build().expect("graph is valid");
    Saga::open(Duration::ZERO, plan(trip, config), records)
}

/// Acknowledges every write immediately and returns the other outputs.
pub(super) fn drain_outputs(saga: &mut Saga<char>) -> Vec<Output<char>> {
    let mut outputs = Vec::new();
    while let Some(output) = saga.poll_output() {
        match output {
            Output::Persist(seq, _) => saga.handle(Duration::ZERO, Input::Persisted(seq)),
            output => outputs.push(output),
        }
    }

    outputs
}

pub(super) fn finish_step(
    saga: &mut Saga<char>,
    step: usize,
    outcome: StepOutcome<char>,
) -> Vec<Output<char>> {
    saga.handle(Duration::ZERO, Input::StepFinished(step, outcome));
    drain_outputs(saga)
}

#[test]
fn step_executes_only_after_its_start_is_persisted() {
    let mut saga = trip(&Settings::default());
    let started = Output::Persist(1, vec![SagaLogRecord::StepStarted(0)]);
    assert_eq!(saga.poll_output(), Some(started));
    assert_eq!(saga.poll_output(), None);

    saga.handle(Duration::ZERO, Input::Persisted(1));
    assert_eq!(saga.poll_output(), Some(Output::Execute(0)));
}

#[test]
fn cancel_during_pivot_follows_the_pivot_outcome() {
    for (pivot_outcome, expected) in [
        (StepOutcome::Completed('p'), Output::Execute(2)),
        (StepOutcome::Refused, Output::Compensate(0)),
    ] {
        let mut saga = trip(&Settings::default());
        drain_outputs(&mut saga);
        assert_eq!(
            finish_step(&mut saga, 0, StepOutcome::Completed('h')),
            [Output::Execute(1)]
        );

        saga.handle(Duration::ZERO, Input::Cancel);

        // The pivot may have executed, so it is resolved or permanently rejected first.
        assert_eq!(drain_outputs(&mut saga), [Output::ResolveOrReject(1)]);
        assert_eq!(finish_step(&mut saga, 1, pivot_outcome), [expected]);
    }
}

#[test]
fn cancelled_saga_compensates_after_recovery_unless_past_pivot() {
    let started = [
        SagaLogRecord::StepStarted(0),
        SagaLogRecord::AbortRequested(AbortCause::Cancelled),
    ];
    let mut saga = recover_trip(&Settings::default(), started);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);

    // The cancellation arrived too late: the pivot completed.
    let past_pivot = [
        SagaLogRecord::StepStarted(0),
        SagaLogRecord::StepCompleted(0, 'h'),
        SagaLogRecord::StepStarted(1),
        SagaLogRecord::AbortRequested(AbortCause::Cancelled),
        SagaLogRecord::StepCompleted(1, 'p'),
        SagaLogRecord::StepStarted(2),
    ];

    let mut saga = recover_trip(&Settings::default(), past_pivot);
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(2)]);
}

#[test]
fn saga_compensates_when_its_deadline_expires() {
    let mut saga = trip(&Settings {
        deadline: Some(Duration::from_secs(9)),
        ..Settings::default()
    });
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);

    saga.handle_timeout(Duration::from_secs(9));
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);

    // A late result is ignored.
    assert_eq!(finish_step(&mut saga, 0, StepOutcome::Completed('h')), []);
    saga.handle(Duration::ZERO, Input::CompensationFinished(0, true));
    assert_eq!(
        drain_outputs(&mut saga),
        [Output::Finished(SagaOutcome::Compensated)]
    );
}

#[test]
fn exhausted_compensation_is_stuck_until_resumed() {
    let config = Settings {
        steps: StepLimits {
            max_compensation_attempts: 2,
            ..StepLimits::default()
        },
        ..Settings::default()
    };

    let mut saga = trip(&config);
    drain_outputs(&mut saga);
    finish_step(&mut saga, 0, StepOutcome::Completed('h'));
    assert_eq!(
        finish_step(&mut saga, 1, StepOutcome::Refused),
        [Output::Compensate(0)]
    );

    saga.handle(Duration::ZERO, Input::CompensationFinished(0, false));
    let retry_at = saga.poll_timeout().expect("a retry is scheduled");
    saga.handle_timeout(retry_at);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);

    saga.handle(retry_at, Input::CompensationFinished(0, false));
    assert_eq!(drain_outputs(&mut saga), [Output::CompensationStuck(0)]);
    assert_eq!(saga.poll_timeout(), None);

    saga.handle(retry_at, Input::Resume);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
}

#[test]
fn delay_applies_only_to_a_step_that_waits_for_a_retry() {
    let mut saga = trip(&Settings::default());
    let delay = Duration::from_secs(7);
    let delay_retry = Input::DelayRetry { step: 0, delay };
    drain_outputs(&mut saga);
    saga.handle(Duration::ZERO, delay_retry.clone());
    assert_eq!(saga.poll_timeout(), None, "the attempt is still in flight");

    finish_step(&mut saga, 0, StepOutcome::Unknown);
    saga.handle(Duration::ZERO, delay_retry);
    assert_eq!(saga.poll_timeout(), Some(delay));
}

#[test]
fn deadline_includes_time_spent_down() {
    let config = Settings {
        deadline: Some(Duration::from_secs(9)),
        ..Settings::default()
    };
    let trip = StepGraph::builder("trip").step("hotel", StepKind::Compensatable, []);
    let trip = plan(trip.build().expect("graph is valid"), &config);

    // The saga was started 20 s ago by an executor that has since crashed.
    let now = Duration::from_secs(20);
    let mut saga: Saga<char> = Saga::open(now, trip, [SagaLogRecord::StepStarted(0)]);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
}

/// oxidecomputer/steno#66: a step that appeared to fail was treated as not executed, so its effects
/// were never compensated.
#[test]
fn step_with_unknown_outcome_is_compensated() {
    let mut saga = trip(&Settings {
        steps: StepLimits {
            max_attempts: 1,
            ..StepLimits::default()
        },
        ..Settings::default()
    });
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);
    assert_eq!(
        finish_step(&mut saga, 0, StepOutcome::Unknown),
        [Output::Compensate(0)]
    );
}

/// oxidecomputer/steno#17: a node that restarted during compensation recovered two conflicting
/// states and made no further progress.
#[test]
fn compensation_resumes_after_a_crash() {
    let records = [
        SagaLogRecord::StepStarted(0),
        SagaLogRecord::StepCompleted(0, 'h'),
        SagaLogRecord::StepStarted(1),
        SagaLogRecord::StepCompensated(1),
        SagaLogRecord::CompensationStarted,
    ];

    let mut saga = recover_trip(&Settings::default(), records);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);

    saga.handle(Duration::ZERO, Input::CompensationFinished(0, true));
    assert_eq!(
        drain_outputs(&mut saga),
        [Output::Finished(SagaOutcome::Compensated)]
    );
}

#[test]
fn concurrent_steps_share_a_write_unless_one_takes_long() {
    let graph = StepGraph::builder("trip")
        .step("hotel", StepKind::Compensatable, [])
        .step("flight", StepKind::Compensatable, []);
    let graph = graph.build().expect("graph is valid");
    let mut saga = Saga::open(Duration::ZERO, plan(graph, &Settings::default()), []);
    drain_outputs(&mut saga);

    let completed = |step| Input::StepFinished(step, StepOutcome::Completed('x'));
    let record = |step| SagaLogRecord::StepCompleted(step, 'x');
    saga.handle(Duration::ZERO, completed(0));
    assert_eq!(saga.poll_output(), None);

    let mut slow = saga.clone();
    slow.handle_timeout(slow.poll_timeout().expect("the write is scheduled"));
    assert_eq!(
        slow.poll_output(),
        Some(Output::Persist(2, vec![record(0)]))
    );

    saga.handle(Duration::ZERO, completed(1));
    let finished = SagaLogRecord::Finished(SagaOutcome::Completed);
    let records = vec![record(0), record(1), finished];
    assert_eq!(saga.poll_output(), Some(Output::Persist(2, records)));
}
