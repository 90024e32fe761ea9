//! Step graph validation and fingerprints.

use super::*;

fn build<const N: usize>(steps: [(&str, StepKind, &[&str]); N]) -> Result<(), String> {
    let builder = StepGraph::builder("test");
    let builder = steps
        .into_iter()
        .fold(builder, |builder, (name, kind, dependencies)| {
            builder.step(name, kind, dependencies.iter().copied())
        });
    let result = builder.build();
    result.map(drop).map_err(|error| error.to_string())
}

#[test]
fn invalid_graph_errors_name_the_steps() {
    use StepKind::{Compensatable, Pivot, Retriable};

    let cases = [
        (build([]), "a saga must have at least one step"),
        (
            build([("a", Pivot, &[]), ("a", Retriable, &["a"])]),
            "duplicate step name `a`",
        ),
        (
            build([("a", Pivot, &["z"])]),
            "step `a` depends on unknown step `z`",
        ),
        (
            build([
                ("a", Compensatable, &["c"]),
                ("b", Compensatable, &[]),
                ("c", Compensatable, &["a", "b"]),
            ]),
            "dependency cycle blocks steps: a, c",
        ),
        (
            build([("a", Pivot, &[]), ("b", Pivot, &["a"])]),
            "steps `a` and `b` are both pivots: a saga can have only one",
        ),
        (
            build([("a", Retriable, &[]), ("b", Pivot, &["a"])]),
            "step `b` must precede step `a`, which cannot be compensated",
        ),
    ];

    for (result, expected) in cases {
        assert_eq!(result, Err(expected.to_owned()));
    }
}

#[test]
fn fingerprint_changes_with_step_name_or_kind() {
    let trip = |hotel, kind| {
        let trip = StepGraph::builder("trip").step(hotel, kind, []);
        trip.build().expect("graph is valid").fingerprint()
    };
    let first = trip("hotel", StepKind::Compensatable);
    assert_eq!(first, trip("hotel", StepKind::Compensatable));
    assert_ne!(first, trip("hostel", StepKind::Compensatable));
    assert_ne!(first, trip("hotel", StepKind::Pivot));
}
