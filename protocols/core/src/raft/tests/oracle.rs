//! A reference model that checks each client response as it is produced.

use std::collections::BTreeMap;

use greenroom_sim::check::{KeyValue, Model, RegisterOp, RegisterRet};

use super::peer::{Command, key};
use super::*;

/// A single copy of the state machine, to which each entry is applied when it first commits.
///
/// It detects a wrong response immediately. Operations that never get a response are covered by the
/// linearizability check at the end of the run.
#[derive(Default)]
pub(super) struct Oracle {
    model: KeyValue<u8, u64>,
    /// The expected response for each entry, starting at index 1.
    responses: Vec<Option<RegisterRet<u64>>>,
    /// The history of each register, as `(index, value)` pairs.
    values: BTreeMap<u8, Vec<(u64, RegisterRet<u64>)>>,
    /// The highest index reflected in any response so far.
    max_observed_index: u64,
    /// The value of `max_observed_index` when each call was invoked.
    index_at_invoke: BTreeMap<u64, u64>,
}

impl Oracle {
    /// Applies the next committed entry.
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

    /// Checks the `response` to `call`. For a read, `index` is the replica's applied index; for a
    /// command, it is the index of the command's entry.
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
                "read {call} must observe every call completed before it"
            );

            let values = self.values.get(&key(call));
            let values = values.into_iter().flatten();
            let value = values.take_while(|(since, _)| *since <= index).last();
            value.map_or(RegisterRet::Value(None), |(_, value)| value.clone())
        } else {
            assert!(
                index > index_at_invoke,
                "command {call} must be ordered after every call completed before it"
            );

            let response = self.responses[index as usize - 1].clone();
            response.expect("the entry is a command")
        };
        assert_eq!(*response, expected, "response to {call} at index {index}");

        self.max_observed_index = self.max_observed_index.max(index);
    }
}

#[test]
fn oracle_detects_stale_and_incorrect_responses() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    // All three calls map to the same register.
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
    assert!(is_rejected(1, &value(1)), "a stale read must be rejected");
    assert!(is_rejected(2, &value(1)), "a wrong value must be rejected");
    assert!(!is_rejected(2, &value(2)));
}
