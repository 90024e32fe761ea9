//! Tests of the linearizability checker: agreement with brute force, and its error reports.

use std::time::Duration;

use greenroom_sim::check::{
    History, KeyValue, Model, Register,
    RegisterOp::{self, *},
    RegisterRet::{self, *},
    linearizable,
};
use proptest::prelude::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Invocation time, return time, operation, and result (`None` if indeterminate).
type CallRecord = (u64, u64, RegisterOp<u8>, Option<RegisterRet<u8>>);

fn history(records: &[CallRecord]) -> History<Register<u8>> {
    let mut history = History::new();
    for (start, end, op, ret) in records {
        let call = history.invoke(at(*start), op.clone());
        if let Some(ret) = ret {
            history.ok(at(*end), call, ret.clone());
        }
    }

    history
}

/// Returns whether any order of the `remaining` calls is a valid linearization, by trying them all.
fn brute_force_linearizable(register: &Register<u8>, remaining: &[CallRecord]) -> bool {
    remaining.iter().all(|(.., ret)| ret.is_none())
        || (0..remaining.len()).any(|next| {
            let mut rest = remaining.to_vec();
            let (start, _, op, ret) = rest.remove(next);
            let must_wait = |other: &CallRecord| other.3.is_some() && other.1 < start;
            let mut register = register.clone();
            let actual = register.apply(&op);
            !rest.iter().any(must_wait)
                && ret.is_none_or(|ret| ret == actual)
                && brute_force_linearizable(&register, &rest)
        })
}

fn any_record() -> impl Strategy<Value = CallRecord> {
    let op = prop_oneof![
        Just(Read),
        (0..3_u8).prop_map(Write),
        (0..3_u8, 0..3_u8).prop_map(|(from, to)| CompareAndSwap(Some(from), to)),
    ];

    let value = prop_oneof![Just(None), (0..3_u8).prop_map(Some)];
    let ret = (any::<bool>(), value);
    (0..10_u64, 0..6_u64, op, ret, 0..5).prop_map(
        |(start, duration, op, (is_written, value), returns)| {
            let ret = match op {
                Read => Value(value),
                CompareAndSwap(..) if !is_written => Value(value),
                Write(_) | CompareAndSwap(..) => Written,
            };

            // Use even start and odd end times, because ties would be broken by recording order.
            let (start, end) = (2 * start, 2 * (start + duration) + 1);
            (start, end, op, (returns > 0).then_some(ret))
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn checker_agrees_with_brute_force(
        records in proptest::collection::vec(any_record(), 0..6),
    ) {
        let found = linearizable(&history(&records));
        prop_assert_eq!(
            found.is_ok(),
            brute_force_linearizable(&Register::default(), &records),
            "{:?}",
            found
        );
    }
}

#[test]
fn failed_call_has_no_effect() {
    let mut history = history(&[(1, 0, Write(1), None), (3, 4, Read, Some(Value(Some(1))))]);
    assert!(linearizable(&history).is_ok());

    let refused = history.invoke(at(1), Write(2));
    history.fail(refused);
    let read = history.invoke(at(5), Read);
    history.ok(at(6), read, Value(Some(2)));

    let error = linearizable(&history).unwrap_err().to_string();
    assert!(
        error.ends_with(":\n  5s to 6s: Read -> Value(Some(2))\n"),
        "{error}"
    );
}

#[test]
fn both_orders_of_indeterminate_calls_are_explored() {
    let history = history(&[
        (1, 2, Write(1), Some(Written)),
        (3, 0, Write(2), None),
        (3, 0, CompareAndSwap(Some(1), 2), None),
        (4, 5, Read, Some(Value(Some(2)))),
        (6, 7, Write(3), Some(Written)),
        // Only the indeterminate write, not the compare-and-swap, can take effect this late.
        (8, 9, Read, Some(Value(Some(2)))),
    ]);

    linearizable(&history).unwrap();
}

/// Builds a linearizable history of four clients and 25 keys, with some indeterminate writes.
fn large_history(calls: u64) -> History<KeyValue<u64, u64>> {
    let mut history = History::new();
    let mut values = vec![None; 25];
    for number in 0..calls {
        let key = number * 7 % 25;
        let call = history.invoke(at(number), (key, Write(number)));
        let read = history.invoke(at(number), (key, Read));

        if number % 10 > 0 {
            history.ok(at(number + 3), call, Written);
        }

        values[key as usize] = Some(number);
        history.ok(at(number + 3), read, Value(values[key as usize]));
    }

    history
}

#[test]
fn large_history_is_checked_and_one_stale_read_is_found() {
    let mut history = large_history(2_000);
    linearizable(&history).unwrap();
    let read = history.invoke(at(9_000), (3, Read));
    history.ok(at(9_001), read, Value(Some(4)));

    let error = linearizable(&history).unwrap_err().to_string();
    // A header, then the write of the stale value, a later write, and the read.
    assert_eq!(error.lines().count(), 4, "{error}");
}
