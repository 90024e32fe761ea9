//! A crash at any log write or effect does not change the outcome of a saga.

use super::receivers::{Receivers, Script};
use super::*;

/// Runs a saga that crashes once at `crash_point`, or never if it is 0. Returns the outcome and the
/// number of crash points passed.
fn run_with_crash(
    graph: &Arc<StepGraph>,
    scripts: &[Script],
    crash_point: usize,
) -> (SagaOutcome, usize) {
    let mut receivers = Receivers::new(graph, scripts);
    let mut journal = Vec::new();
    let mut points = 0;

    let config = Settings {
        steps: StepLimits {
            max_attempts: 3,
            max_compensation_attempts: 3,
        },
        ..Settings::default()
    };

    let mut should_crash = || {
        points += 1;
        points == crash_point
    };

    let outcome = 'restart: loop {
        let mut now = Duration::ZERO;
        let records: Vec<SagaLogRecord<usize>> = journal.clone();
        let mut saga = Saga::open(now, plan(StepGraph::clone(graph), &config), records);
        loop {
            while let Some(output) = saga.poll_output() {
                // Crash points: before the output takes effect, and before its result is reported.
                if should_crash() {
                    continue 'restart;
                }

                let input = match output {
                    Output::Persist(seq, records) => {
                        journal.extend(records);
                        Input::Persisted(seq)
                    }
                    Output::Execute(step) => Input::StepFinished(step, receivers.execute(step)),
                    Output::ResolveOrReject(step) => {
                        Input::StepFinished(step, receivers.resolve_or_reject(step))
                    }
                    Output::Compensate(step) => {
                        Input::CompensationFinished(step, receivers.compensate(step))
                    }
                    Output::CompensationStuck(_) => Input::Resume,
                    Output::Finished(outcome) => break 'restart outcome,
                };

                if should_crash() {
                    continue 'restart;
                }

                saga.handle(now, input);
            }

            if let Some(outcome) = saga.outcome() {
                break 'restart outcome;
            }

            now = saga.poll_timeout().expect("an idle saga has a retry timer");
            saga.handle_timeout(now);
        }
    };

    receivers.check(outcome);
    (outcome, points)
}

fn graphs() -> Vec<Arc<StepGraph>> {
    use StepKind::{Compensatable, Pivot, Retriable};

    let linear = StepGraph::builder("linear")
        .step("a", Compensatable, [])
        .step("b", Compensatable, ["a"])
        .step("c", Compensatable, ["b"]);

    let parallel = StepGraph::builder("parallel")
        .step("a", Compensatable, [])
        .step("b", Compensatable, ["a"])
        .step("c", Compensatable, ["a"])
        .step("d", Compensatable, ["b", "c"]);

    let with_pivot = StepGraph::builder("decided")
        .step("a", Compensatable, [])
        .step("b", Compensatable, [])
        .step("c", Pivot, ["a", "b"])
        .step("d", Retriable, ["c"])
        .step("e", Retriable, ["c"]);

    // The flattened form of nested subsagas, followed by a step that depends on all of them.
    let nested = StepGraph::builder("nested")
        .step("a", Compensatable, [])
        .step("b/a", Compensatable, ["a"])
        .step("b/b/a", Compensatable, ["a", "b/a"])
        .step("b/b/b", Compensatable, ["a", "b/a"])
        .step("b/c", Compensatable, ["a", "b/b/a", "b/b/b"])
        .step("c", Pivot, ["b/a", "b/b/a", "b/b/b", "b/c"]);

    let builders = [linear, parallel, with_pivot, nested];
    let built = builders.map(|builder| Arc::new(builder.build().expect("graph is valid")));
    built.into()
}

#[test]
fn crash_at_any_point_preserves_outcome_and_effects() {
    let mut points = 0;
    for graph in graphs() {
        let steps = graph.steps().count();
        // At most one step is refused, combined with lost responses and stuck compensations.
        for refusing in 0..=steps {
            let can_refuse =
                refusing < steps && graph.as_slice()[refusing].kind != StepKind::Retriable;
            for fault_mode in 0..4 {
                let script = |step| Script {
                    is_refused: can_refuse && step == refusing,
                    lost_responses: fault_mode % 2 * 2,
                    compensation_failures: fault_mode / 2 * 4,
                };
                let scripts: Vec<_> = (0..steps).map(script).collect();
                let (outcome, point_count) = run_with_crash(&graph, &scripts, 0);
                let expected = match can_refuse {
                    true => SagaOutcome::Compensated,
                    false => SagaOutcome::Completed,
                };
                assert_eq!(outcome, expected);

                for crash_point in 1..=point_count {
                    let (outcome, _) = run_with_crash(&graph, &scripts, crash_point);
                    assert_eq!(outcome, expected, "{}, crash {crash_point}", graph.name());
                }

                points += point_count;
            }
        }
    }

    assert!(points > 1_000, "{points}");
}
