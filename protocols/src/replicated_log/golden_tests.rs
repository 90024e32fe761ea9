//! The released wire format of replicated logs.

use bytes::Bytes;
use greenroom_protocols_core::raft::Configuration;
use greenroom_support::golden::{cbor, check, postcard};

use super::leader::singleton::Announcement;
use super::proxy::server::{Request, Response};
use super::raft::heartbeats::Batch;
use super::raft::rpc::{BootstrapState, ReplicaRpc};
use super::{KvActorMsg, ProposeError, SessionResponse, VersionConflict, Versioned};

#[test]
fn replica_messages_match_their_fixture() {
    check(
        "log@1",
        &[
            ("message", cbor!(ReplicaRpc, Debug)),
            ("propose-reply", cbor!(Result<Bytes, ProposeError>)),
            ("read-index-reply", cbor!(Result<u64, ProposeError>)),
            ("identify-reply", cbor!(BootstrapState, Debug)),
        ],
    );
}

#[test]
fn heartbeats_match_their_fixture() {
    check("heartbeats@1", &[("message", cbor!(Batch, Debug))]);
}

#[test]
fn announcements_match_their_fixture() {
    check("singleton@1", &[("message", cbor!(Announcement))]);
}

#[test]
fn proxy_calls_match_their_fixture() {
    check(
        "log-proxy@1",
        &[
            ("message", cbor!(Request)),
            ("reply", cbor!(Response)),
            ("members", postcard!(Option<Configuration>)),
        ],
    );
}

#[test]
fn key_value_calls_match_their_fixture() {
    check(
        "kv@1",
        &[
            ("message", cbor!(KvActorMsg)),
            (
                "propose-reply",
                cbor!(Result<SessionResponse<Result<u64, VersionConflict>>, ProposeError>),
            ),
            ("get-reply", cbor!(Result<Option<Versioned>, ProposeError>)),
            ("list-reply", cbor!(Result<Vec<String>, ProposeError>)),
        ],
    );
}
