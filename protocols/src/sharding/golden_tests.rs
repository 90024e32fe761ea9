//! The released wire format of shard leases.

use greenroom_support::golden::{cbor, check};

use super::coordinator::{Granted, RenewLease};

#[test]
fn renewals_match_their_fixture() {
    check(
        "shards@1",
        &[("message", cbor!(RenewLease)), ("reply", cbor!(Granted))],
    );
}
