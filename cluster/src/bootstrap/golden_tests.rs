//! The released wire format of the bootstrap of a cluster.

use greenroom_support::golden::{cbor, check};

use super::agreement::Acceptor;
use super::survey::{Request, Status};

#[test]
fn requests_match_their_fixture() {
    check(
        "bootstrap@1",
        &[
            ("message", cbor!(Request)),
            ("status-reply", cbor!(Status)),
            ("vote-reply", cbor!(Option<Acceptor>)),
        ],
    );
}
