//! The wire format of gossip.

use greenroom_protocols_core::gossip::Message;
use greenroom_support::golden::{Format, cbor, check, from_hex, postcard};

use super::peer_sender::GossipPacket;

#[test]
fn packets_match_their_fixture() {
    // The header of version 1 is all that it takes to refuse its sender by name.
    let has_readable_header: Format = |hex| match Message::<String>::decode(&from_hex(hex)?)? {
        Message { version: 1, .. } => Ok(String::new()),
        other => Err(format!("misread as {other:?}").into()),
    };

    check(
        "gossip@1",
        &[
            ("message", cbor!(GossipPacket)),
            ("payload", has_readable_header),
            (
                "payload-2",
                postcard!(Message<String>, Message::decode, Message::encode),
            ),
        ],
    );
}
