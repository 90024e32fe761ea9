//! The released wire format of shard leases and the shard map.

use greenroom_support::golden::{cbor, check};

use super::ShardMap;
use super::coordinator::{Granted, RenewLease};
use crate::membership::MemberId;
use crate::replicated_log::StateMachine;

#[test]
fn renewals_match_their_fixture() {
    check(
        "shards@1",
        &[("message", cbor!(RenewLease)), ("reply", cbor!(Granted))],
    );
}

#[test]
fn log_records_match_their_fixture() {
    check(
        "log@1.shards",
        &[
            (
                "command",
                cbor!(<ShardMap<MemberId> as StateMachine>::Command),
            ),
            (
                "response",
                cbor!(<ShardMap<MemberId> as StateMachine>::Response),
            ),
            ("state", cbor!(ShardMap<MemberId>)),
        ],
    );
}
