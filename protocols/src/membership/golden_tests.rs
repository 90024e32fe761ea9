//! The released wire format of gossip.

use greenroom_protocols_core::gossip::Message;
use greenroom_support::golden::{cbor, check, postcard};

use super::peer_sender::GossipPacket;

#[test]
fn packets_match_their_fixture() {
    check(
        "gossip@1",
        &[
            ("message", cbor!(GossipPacket)),
            (
                "payload",
                postcard!(Message<String>, Message::decode, Message::encode),
            ),
        ],
    );
}
