//! The released wire format of two-phase commit.

use greenroom_support::golden::{cbor, check};

use super::DecisionLog;
use super::discovery::TwoPhasePacket;
use crate::replicated_log::StateMachine;

#[test]
fn packets_match_their_fixture() {
    check("two-phase@1", &[("message", cbor!(TwoPhasePacket, Debug))]);
}

#[test]
fn log_records_match_their_fixture() {
    check(
        "log@1.decisions",
        &[
            ("command", cbor!(<DecisionLog as StateMachine>::Command)),
            ("response", cbor!(<DecisionLog as StateMachine>::Response)),
            ("state", cbor!(DecisionLog)),
        ],
    );
}
