//! The released wire format of the envelopes around the messages of users.

use greenroom_support::golden::{cbor, check};

use super::routed::Routed;
use crate as greenroom_actor;
use crate::remote::node::SharingMsg;

#[test]
fn routed_messages_match_their_fixture() {
    check(
        "routed",
        &[
            ("message", cbor!(Routed<u32>)),
            ("marker-reply", cbor!((String, u64))),
        ],
    );
}

#[test]
fn shared_updates_match_their_fixture() {
    check("sharing@1", &[("message", cbor!(SharingMsg<u32>))]);
}
