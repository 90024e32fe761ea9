//! The released wire format of remote streams.

use greenroom_support::golden::{cbor, check};

use super::protocol::{PublisherMsg, SubscriberMsg};
use crate as greenroom_actor;

#[test]
fn subscriptions_match_their_fixture() {
    check(
        "stream-publisher@1",
        &[("message", cbor!(PublisherMsg<u32>))],
    );
}

#[test]
fn items_match_their_fixture() {
    check(
        "stream-subscriber@1",
        &[("message", cbor!(SubscriberMsg<u32>))],
    );
}
