//! The wire format of the requests about the states of sharded actors.

use greenroom_support::golden::{cbor, check};

use super::loss_log::Loss;
use super::protocol::{Page, StateMsg};
use crate as greenroom_actor;

#[test]
fn state_requests_match_their_fixture() {
    check(
        "shard-state@1",
        &[
            ("message", cbor!(StateMsg<u32>)),
            ("list-reply", cbor!(Option<Page>)),
            ("poll-reply", cbor!(Option<Vec<Loss>>)),
        ],
    );
}
