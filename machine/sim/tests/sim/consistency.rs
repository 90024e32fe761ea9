//! The checkers of sequential consistency, causal consistency and session guarantees.

use std::time::Duration;

use greenroom_sim::check::{
    History, KeyValue, RegisterOp, RegisterRet, causal, linearizable, monotonic_reads,
    read_your_writes, sequential,
};
use proptest::prelude::*;

type KvHistory = History<KeyValue<u8, u8>>;

/// Parses consecutive calls such as `0wx1` (client 0 writes 1 to `x`), `1rx0` (client 1 finds `x`
/// empty), `0ux1` (an indeterminate write) and `0fx1` (a refused write).
fn history(calls: &str) -> KvHistory {
    let mut history = History::new();
    let at = Duration::ZERO;
    for call in calls.split_whitespace() {
        let [client, kind, key, value] = call.as_bytes().try_into().expect("four characters");
        let value = value - b'0';
        let (op, ret) = match kind {
            b'r' => (
                RegisterOp::Read,
                RegisterRet::Value((value > 0).then_some(value)),
            ),
            _ => (RegisterOp::Write(value), RegisterRet::Written),
        };

        let id = history.invoke_by(usize::from(client - b'0'), at, (key, op));
        match kind {
            b'u' => {}
            b'f' => history.fail(id),
            _ => history.ok(at, id, ret),
        }
    }

    history
}

/// Returns the initials of the properties that hold.
fn properties(calls: &str) -> String {
    let checkers: [fn(&KvHistory) -> _; 5] = [
        linearizable,
        sequential,
        causal,
        read_your_writes,
        monotonic_reads,
    ];

    let history = history(calls);
    let results = "LSCRM".chars().zip(checkers);
    let results = results.filter(|(_, check)| check(&history).is_ok());
    results.map(|(initial, _)| initial).collect()
}

#[test]
fn known_anomalies_separate_the_models() {
    for (name, calls, expected) in [
        ("no anomaly", "0wx1 1rx1 1wx2 0rx2", "LSCRM"),
        ("stale read", "0wx1 1rx0 1rx1", "SCRM"),
        ("store buffering", "0wx1 1wy1 0ry0 1rx0", "CRM"),
        ("long fork", "0wx1 1wy1 2rx1 2ry0 3ry1 3rx0", "CRM"),
        ("effect before cause", "0wx1 1rx1 1wy1 2ry1 2rx0", "RM"),
        ("reordered writes", "0wx1 0wy1 1ry1 1rx0", "RM"),
        ("own write missing", "0wx1 0rx0", "M"),
        ("own write undone", "0wx1 0wx2 0rx1", "M"),
        ("value disappears", "0wx1 1rx1 1rx0", "R"),
        ("divergence", "0wx1 1wx2 2rx1 2rx2 3rx2 3rx1", "R"),
        ("late indeterminate write", "0ux1 0rx0 0rx1", "LSCRM"),
        ("indeterminate write undone", "0ux1 1rx1 1rx0", "R"),
        ("refused write is read", "0fx1 1rx1", ""),
        ("read of a later write", "0rx1 0ux1", ""),
        ("repeated value", "0wx1 1wx1", "LS"),
    ] {
        assert_eq!(properties(calls), expected, "{name}");
    }
}

#[test]
fn violations_name_the_conflicting_calls() {
    let history = history("0wx1 1wy1 0rx0");
    let calls = "  client 0, 0ns to 0ns: (120, Write(1)) -> Written\n  \
                 client 0, 0ns to 0ns: (120, Read) -> Value(None)\n";
    for check in [sequential, causal, read_your_writes] {
        let text = check(&history).unwrap_err().to_string();
        assert!(text.ends_with(&format!(":\n{calls}")), "{text}");
    }
}

proptest! {
    /// The search and the bad patterns are independent algorithms, so each checks the other.
    #[test]
    fn stronger_models_imply_weaker_ones(
        steps in prop::collection::vec((0..3_u8, 0..2_usize, 0..5_u8, 0..9_u8), 0..10),
    ) {
        let mut written = [0_u8; 2];
        let calls = steps.into_iter().map(|(client, key, kind, choice)| {
            written[key] += u8::from(kind < 2);
            let (kind, value) = match kind {
                0 => ('w', written[key]),
                1 => (if choice < 3 { 'u' } else { 'w' }, written[key]),
                _ => ('r', choice % (written[key] + 1)),
            };
            format!("{client}{kind}{}{value} ", ['x', 'y'][key])
        });
        let calls: String = calls.collect();
        let found = properties(&calls);
        let possible = ["LSCRM", "SCRM", "CRM", "RM", "R", "M", ""];
        prop_assert!(possible.contains(&found.as_str()), "{calls}: {found}");
    }
}
