//! The released wire format of the entity store behind a log proxy.

use greenroom_protocols::internal::Query;
use greenroom_support::golden::{cbor, check, postcard};

use super::replicated::Read;
use super::replicated_state::{EntityStoreCommand, Response};

#[test]
fn calls_match_their_fixture() {
    check(
        "log-proxy@1.entities",
        &[
            ("query", postcard!(Read)),
            ("answer", postcard!(<Read as Query>::Answer)),
            ("command", cbor!(EntityStoreCommand)),
            ("response", cbor!(Response)),
        ],
    );
}
