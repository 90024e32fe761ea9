//! The released wire format of the distributed rate limiter.

use greenroom_support::golden::{cbor, check};

use super::host::Packet;

#[test]
fn packets_match_their_fixture() {
    check("rate-limit@1", &[("message", cbor!(Packet, Debug))]);
}
