//! The checker against all orders tried one by one, and what it says.

use std::time::Duration;

use greenroom_sim::check::{
    Access::{self, *},
    Accessed::{self, *},
    History, KeyValue, Model, Register, linearizable,
};
use proptest::prelude::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Begin, end, what for, and the answer, if there was one.
type Record = (u64, u64, Access<u8>, Option<Accessed<u8>>);

fn history(records: &[Record]) -> History<Register<u8>> {
    let mut history = History::new();
    for (begin, end, access, answer) in records {
        let call = history.call(at(*begin), access.clone());
        if let Some(answer) = answer {
            history.answer(at(*end), call, answer.clone());
        }
    }
    history
}

/// Whether some order of the calls that are left explains their answers, by trying them all.
fn any_order(register: &Register<u8>, left: &[Record]) -> bool {
    left.iter().all(|(.., answer)| answer.is_none())
        || (0..left.len()).any(|next| {
            let mut rest = left.to_vec();
            let (begin, _, access, answer) = rest.remove(next);
            let must_wait = |other: &Record| other.3.is_some() && other.1 < begin;
            let mut register = register.clone();
            let given = register.apply(&access);
            !rest.iter().any(must_wait)
                && answer.is_none_or(|answer| answer == given)
                && any_order(&register, &rest)
        })
}

fn record() -> impl Strategy<Value = Record> {
    let access = prop_oneof![
        Just(Read),
        (0..3_u8).prop_map(Write),
        (0..3_u8, 0..3_u8).prop_map(|(from, to)| Swap(Some(from), to)),
    ];
    let value = prop_oneof![Just(None), (0..3_u8).prop_map(Some)];
    let answer = (any::<bool>(), value);
    (0..10_u64, 0..6_u64, access, answer, 0..5).prop_map(
        |(begin, takes, access, (is_written, value), answered)| {
            let answer = match access {
                Read => Value(value),
                Swap(..) if !is_written => Value(value),
                Write(_) | Swap(..) => Written,
            };
            // Nothing ends when something begins: then the order of the records would count.
            let (begin, end) = (2 * begin, 2 * (begin + takes) + 1);
            (begin, end, access, (answered > 0).then_some(answer))
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn it_finds_an_order_where_there_is_one(
        records in proptest::collection::vec(record(), 0..6),
    ) {
        let found = linearizable(&history(&records));
        prop_assert_eq!(found.is_ok(), any_order(&Register::default(), &records), "{:?}", found);
    }
}

#[test]
fn call_that_was_refused_has_not_been_done() {
    let mut history = history(&[(1, 0, Write(1), None), (3, 4, Read, Some(Value(Some(1))))]);
    assert!(linearizable(&history).is_ok());
    let refused = history.call(at(1), Write(2));
    history.refuse(refused);
    let read = history.call(at(5), Read);
    history.answer(at(6), read, Value(Some(2)));
    let error = linearizable(&history).unwrap_err().to_string();
    assert!(
        error.ends_with(":\n  5s to 6s: Read -> Value(Some(2))\n"),
        "{error}"
    );
}

#[test]
fn which_of_two_calls_without_an_answer_came_first_matters() {
    let history = history(&[
        (1, 2, Write(1), Some(Written)),
        (3, 0, Write(2), None),
        (3, 0, Swap(Some(1), 2), None),
        (4, 5, Read, Some(Value(Some(2)))),
        (6, 7, Write(3), Some(Written)),
        // Only the write can have come so late.
        (8, 9, Read, Some(Value(Some(2)))),
    ]);
    linearizable(&history).unwrap();
}

/// Four clients at 25 keys, each of which sees what it should; some never hear of their writes.
fn busy(calls: u64) -> History<KeyValue<u64, u64>> {
    let mut history = History::new();
    let mut values = vec![None; 25];
    for number in 0..calls {
        let key = number * 7 % 25;
        let call = history.call(at(number), (key, Write(number)));
        let read = history.call(at(number), (key, Read));
        if number % 10 > 0 {
            history.answer(at(number + 3), call, Written);
        }
        values[key as usize] = Some(number);
        history.answer(at(number + 3), read, Value(values[key as usize]));
    }
    history
}

#[test]
fn many_calls_at_many_keys_take_no_time_and_one_wrong_answer_is_found() {
    let mut history = busy(2_000);
    linearizable(&history).unwrap();
    let read = history.call(at(9_000), (3, Read));
    history.answer(at(9_001), read, Value(Some(4)));
    let error = linearizable(&history).unwrap_err().to_string();
    // The write of the value that was read, one after it, and the read.
    assert_eq!(error.lines().count(), 4, "{error}");
}
