//! The rules of a saga, one by one.

use super::*;

/// A hotel, a payment that decides, and tickets.
fn trip(config: SagaConfig) -> Saga<char> {
    recover_trip(config, [])
}

/// The same, after these were written down.
fn recover_trip<const N: usize>(
    config: SagaConfig,
    records: [SagaLogRecord<char>; N],
) -> Saga<char> {
    let trip = StepGraph::builder("trip")
        .step("hotel", StepKind::Compensatable, [])
        .step("payment", StepKind::Pivot, ["hotel"])
        .step("tickets", StepKind::Retriable, ["payment"]);
    let trip = trip.build().expect("it can be");
    Saga::open(Duration::ZERO, Arc::new(trip), records, config)
}

/// What it wants done, with all that it writes down durable at once.
fn drain_outputs(saga: &mut Saga<char>) -> Vec<Output<char>> {
    let mut outputs = Vec::new();
    while let Some(output) = saga.poll_output() {
        match output {
            Output::Persist(seq, _) => saga.handle(Duration::ZERO, Input::Persisted(seq)),
            output => outputs.push(output),
        }
    }
    outputs
}

fn finish_step(
    saga: &mut Saga<char>,
    step: usize,
    outcome: StepOutcome<char>,
) -> Vec<Output<char>> {
    saga.handle(Duration::ZERO, Input::StepFinished(step, outcome));
    drain_outputs(saga)
}

#[test]
fn step_executes_only_after_its_start_is_persisted() {
    let mut saga = trip(SagaConfig::default());
    let started = Output::Persist(1, vec![SagaLogRecord::StepStarted(0)]);
    assert_eq!(saga.poll_output(), Some(started));
    assert_eq!(saga.poll_output(), None);
    saga.handle(Duration::ZERO, Input::Persisted(1));
    assert_eq!(saga.poll_output(), Some(Output::Execute(0)));
}

#[test]
fn cancel_during_pivot_follows_the_pivot_outcome() {
    for (pivot_outcome, expected) in [
        (StepOutcome::Done('p'), Output::Execute(2)),
        (StepOutcome::Refused, Output::Compensate(0)),
    ] {
        let mut saga = trip(SagaConfig::default());
        drain_outputs(&mut saga);
        assert_eq!(
            finish_step(&mut saga, 0, StepOutcome::Done('h')),
            [Output::Execute(1)]
        );
        saga.handle(Duration::ZERO, Input::Cancel);
        // It may be done, and is asked so that it never will be if it is not.
        assert_eq!(drain_outputs(&mut saga), [Output::ResolveOrReject(1)]);
        assert_eq!(finish_step(&mut saga, 1, pivot_outcome), [expected]);
    }
}

#[test]
fn cancelled_saga_compensates_after_recovery_unless_past_pivot() {
    let started = [SagaLogRecord::StepStarted(0), SagaLogRecord::Cancelled];
    let mut saga = recover_trip(SagaConfig::default(), started);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);

    // It had come too late.
    let past_pivot = [
        SagaLogRecord::StepStarted(0),
        SagaLogRecord::StepCompleted(0, 'h'),
        SagaLogRecord::StepStarted(1),
        SagaLogRecord::Cancelled,
        SagaLogRecord::StepCompleted(1, 'p'),
        SagaLogRecord::StepStarted(2),
    ];
    let mut saga = recover_trip(SagaConfig::default(), past_pivot);
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(2)]);
}

#[test]
fn saga_compensates_when_its_deadline_expires() {
    let mut saga = trip(SagaConfig {
        deadline: Some(Duration::from_secs(9)),
        ..SagaConfig::default()
    });
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);
    saga.handle_timeout(Duration::from_secs(9));
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
    // It has come too late.
    assert_eq!(finish_step(&mut saga, 0, StepOutcome::Done('h')), []);
    saga.handle(Duration::ZERO, Input::CompensationFinished(0, true));
    assert_eq!(
        drain_outputs(&mut saga),
        [Output::Finished(SagaOutcome::Compensated)]
    );
}

#[test]
fn exhausted_compensation_is_stuck_until_resumed() {
    let config = SagaConfig {
        max_compensation_attempts: 2,
        ..SagaConfig::default()
    };
    let mut saga = trip(config);
    drain_outputs(&mut saga);
    finish_step(&mut saga, 0, StepOutcome::Done('h'));
    assert_eq!(
        finish_step(&mut saga, 1, StepOutcome::Refused),
        [Output::Compensate(0)]
    );
    saga.handle(Duration::ZERO, Input::CompensationFinished(0, false));
    let retry_at = saga.poll_timeout().expect("it tries again");
    saga.handle_timeout(retry_at);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
    saga.handle(retry_at, Input::CompensationFinished(0, false));
    assert_eq!(drain_outputs(&mut saga), [Output::CompensationStuck(0)]);
    assert_eq!(saga.poll_timeout(), None);
    saga.handle(retry_at, Input::Resume);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
}

#[test]
fn deadline_includes_time_spent_down() {
    let config = SagaConfig {
        deadline: Some(Duration::from_secs(9)),
        ..SagaConfig::default()
    };
    let trip = StepGraph::builder("trip").step("hotel", StepKind::Compensatable, []);
    let trip = Arc::new(trip.build().expect("it can be"));
    // It was begun twenty seconds ago, by somebody who has crashed since.
    let now = Duration::from_secs(20);
    let mut saga: Saga<char> = Saga::open(now, trip, [SagaLogRecord::StepStarted(0)], config);
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);
    saga.handle_timeout(now);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
}

/// oxidecomputer/steno#66: a step that had failed for all anybody knew was taken for one that was
/// not done, and what it had done stayed.
#[test]
fn step_with_unknown_outcome_is_compensated() {
    let mut saga = trip(SagaConfig {
        max_attempts: 1,
        ..SagaConfig::default()
    });
    assert_eq!(drain_outputs(&mut saga), [Output::Execute(0)]);
    assert_eq!(
        finish_step(&mut saga, 0, StepOutcome::Unknown),
        [Output::Compensate(0)]
    );
}

/// oxidecomputer/steno#17: a node that began again while it was undoing things found two accounts
/// of how far it was, and never got on.
#[test]
fn compensation_resumes_after_a_crash() {
    let records = [
        SagaLogRecord::StepStarted(0),
        SagaLogRecord::StepCompleted(0, 'h'),
        SagaLogRecord::StepStarted(1),
        SagaLogRecord::StepCompensated(1),
        SagaLogRecord::CompensationStarted,
    ];
    let mut saga = recover_trip(SagaConfig::default(), records);
    assert_eq!(drain_outputs(&mut saga), [Output::Compensate(0)]);
    saga.handle(Duration::ZERO, Input::CompensationFinished(0, true));
    assert_eq!(
        drain_outputs(&mut saga),
        [Output::Finished(SagaOutcome::Compensated)]
    );
}
