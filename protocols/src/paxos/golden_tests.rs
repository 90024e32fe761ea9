//! The released wire format of Paxos.

use greenroom_support::golden::{cbor, check};

use super::host::PaxosPacket;

#[test]
fn packets_match_their_fixture() {
    check("paxos@1", &[("message", cbor!(PaxosPacket, Debug))]);
}
