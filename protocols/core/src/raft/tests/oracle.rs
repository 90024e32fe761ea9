//! [`Oracle`]: what clients have to be told, known at each step.

use std::collections::BTreeMap;

use greenroom_sim::check::{KeyValue, Model, RegisterOp, RegisterRet};

use super::peer::{Command, key};
use super::*;

/// One copy of the state, to which each entry is applied when it is committed first.
///
/// It finds an answer that is wrong when it is given. Whether those that were never given fit too
/// is looked at in the end.
#[derive(Default)]
pub(super) struct Oracle {
    model: KeyValue<u8, u64>,
    /// The answer of each entry, from the first index on.
    responses: Vec<Option<RegisterRet<u64>>>,
    /// What each register has had since which index.
    values: BTreeMap<u8, Vec<(u64, RegisterRet<u64>)>>,
    /// The highest index that somebody knows of.
    max_observed_index: u64,
    /// That when each call began.
    index_at_invoke: BTreeMap<u64, u64>,
}

impl Oracle {
    /// The next entry is committed.
    pub(super) fn commit(&mut self, payload: &Payload<Command>) {
        let Payload::Command(command) = payload else {
            return self.responses.push(None);
        };
        self.responses.push(Some(self.model.apply(command)));
        let value = self.model.apply(&(command.0, RegisterOp::Read));
        let values = self.values.entry(command.0).or_default();
        values.push((self.responses.len() as u64, value));
    }

    pub(super) fn invoke(&mut self, call: u64) {
        self.index_at_invoke.insert(call, self.max_observed_index);
    }

    /// A client was told what a replica had that had applied all up to this index; of a command it
    /// is its own.
    pub(super) fn check_response(
        &mut self,
        call: u64,
        index: u64,
        is_read: bool,
        response: &RegisterRet<u64>,
    ) {
        let index_at_invoke = self.index_at_invoke[&call];
        let expected = if is_read {
            assert!(
                index >= index_at_invoke,
                "{call} misses what was known before"
            );
            let values = self.values.get(&key(call));
            let values = values.into_iter().flatten();
            let value = values.take_while(|(since, _)| *since <= index).last();
            value.map_or(RegisterRet::Value(None), |(_, value)| value.clone())
        } else {
            assert!(
                index > index_at_invoke,
                "{call} is before what was known then"
            );
            let response = self.responses[index as usize - 1].clone();
            response.expect("it is a command")
        };
        assert_eq!(*response, expected, "{call} at {index}");
        self.max_observed_index = self.max_observed_index.max(index);
    }
}

#[test]
fn oracle_detects_stale_and_incorrect_responses() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    // All calls are about the same register.
    let [first, second, read] = [0, 8, 16];
    let mut oracle = Oracle::default();
    for (call, value) in [(first, 1), (second, 2)] {
        oracle.invoke(call);
        oracle.commit(&Payload::Command((key(call), RegisterOp::Write(value))));
    }
    let written = RegisterRet::Written;
    oracle.check_response(second, 2, false, &written);
    oracle.invoke(read);
    let value = |value| RegisterRet::Value(Some(value));
    let mut is_rejected = |index, response: &RegisterRet<u64>| {
        let check = || oracle.check_response(read, index, true, response);
        catch_unwind(AssertUnwindSafe(check)).is_err()
    };
    assert!(is_rejected(1, &value(1)), "somebody knows of the second");
    assert!(is_rejected(2, &value(1)), "it is not what is there");
    assert!(!is_rejected(2, &value(2)));
}
