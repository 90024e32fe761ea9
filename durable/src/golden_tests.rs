//! The released wire format of durable entities.

use bytes::Bytes;
use greenroom_support::golden::{cbor, check};

use crate::wire::{Grant, Receipt, Refusal, Request, Updates};

#[test]
fn requests_match_their_fixture() {
    check(
        "entity@2",
        &[
            ("message", cbor!(Request, Debug)),
            ("command-reply", cbor!(Result<Bytes, Refusal>)),
            ("deliver-reply", cbor!(Result<Vec<Receipt>, Refusal>)),
            ("follow-reply", cbor!(Result<Updates, Refusal>)),
            ("resolve-reply", cbor!(Result<bool, Refusal>)),
            ("report-reply", cbor!(Result<Grant, Refusal>)),
            ("empty-reply", cbor!(Result<(), Refusal>)),
        ],
    );
}
