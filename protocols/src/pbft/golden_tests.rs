//! The released wire format of PBFT.

use greenroom_protocols_core::pbft::Message;
use greenroom_support::golden::{cbor, check, postcard};

use super::host::Packet;

#[test]
fn packets_match_their_fixture() {
    check(
        "pbft@1",
        &[("message", cbor!(Packet)), ("payload", postcard!(Message))],
    );
}
