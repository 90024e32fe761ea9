//! Definitions that can't be.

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
        (build([]), "a saga has at least one step"),
        (
            build([("a", Pivot, &[]), ("a", Retriable, &["a"])]),
            "there are two steps `a`",
        ),
        (
            build([("a", Pivot, &["z"])]),
            "`a` comes after `z`, and there is no such step",
        ),
        (
            build([
                ("a", Compensatable, &["c"]),
                ("b", Compensatable, &[]),
                ("c", Compensatable, &["a", "b"]),
            ]),
            "these steps wait for each other: a, c",
        ),
        (
            build([("a", Pivot, &[]), ("b", Pivot, &["a"])]),
            "`a` and `b` are both pivots: with one of them everything is decided",
        ),
        (
            build([("a", Retriable, &[]), ("b", Pivot, &["a"])]),
            "`b` has to come before `a`: after that nothing is undone",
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
        trip.build().expect("one step is enough").fingerprint()
    };
    let first = trip("hotel", StepKind::Compensatable);
    assert_eq!(first, trip("hotel", StepKind::Compensatable));
    assert_ne!(first, trip("hostel", StepKind::Compensatable));
    assert_ne!(first, trip("hotel", StepKind::Pivot));
}
