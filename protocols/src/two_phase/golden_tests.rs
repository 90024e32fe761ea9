//! The released wire format of two-phase commit.

use greenroom_support::golden::{cbor, check};

use super::discovery::TwoPhasePacket;

#[test]
fn packets_match_their_fixture() {
    check("two-phase@1", &[("message", cbor!(TwoPhasePacket, Debug))]);
}
