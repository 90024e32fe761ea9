//! The released wire format of hosted sagas.

use greenroom_support::golden::{cbor, check};

use super::wire::{Answer, Order};
use crate::wire::Refusal;

#[test]
fn orders_match_their_fixture() {
    check(
        "sagas@2",
        &[
            ("message", cbor!(Order, Debug)),
            ("reply", cbor!(Result<Answer, Refusal>)),
        ],
    );
}
