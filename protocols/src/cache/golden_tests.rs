//! The released wire format of the distributed cache.

use bytes::Bytes;
use greenroom_protocols_core::cache::LoadError;
use greenroom_support::golden::{cbor, check};

use super::host::{Packet, Request};

#[test]
fn packets_match_their_fixture() {
    check("cache@1", &[("message", cbor!(Packet))]);
}

#[test]
fn requests_match_their_fixture() {
    check(
        "cache-get@1",
        &[
            ("message", cbor!(Request)),
            ("get-reply", cbor!(Result<Bytes, LoadError>)),
            ("lookup-reply", cbor!(Vec<Option<Bytes>>)),
        ],
    );
}
