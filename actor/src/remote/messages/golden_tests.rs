//! The released wire format of the envelopes around the messages of users.

use greenroom_support::golden::{Format, cbor, check};

use super::routed::Routed;
use crate as greenroom_actor;
use crate::remote::node::sharing_protocol::{Join, MemberChange, Published};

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
    check("sharing@2", &[("message", cbor!(Join<Published<u32>>))]);
    check("topic@1", &[("message", cbor!(Published<u32>))]);
    check(
        "members@1",
        &[("message", cbor!(MemberChange<Published<u32>>))],
    );
}

#[test]
fn shared_updates_of_earlier_releases_are_not_misread() {
    let is_refused: Format = |hex| {
        let current: Format = cbor!(Join<Published<u32>>);
        match current(hex) {
            Ok(_) => Err("the message should be refused".into()),
            Err(_) => Ok(String::new()),
        }
    };
    check("sharing@1", &[("message", is_refused)]);
}
