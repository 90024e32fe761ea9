//! The released wire format of the admin API.

use bytes::Bytes;
use greenroom_durable::{EntityInfo, ParkedMessage, ProjectionStatus, TaskInfo};
use greenroom_support::golden::{cbor, check, json};
use serde_json::Value;

use super::reconfigure::Step;
use super::sagas::Command;
use super::transactions::Resolution;
use super::{
    Changed, EntityHistory, ErrorBody, InDoubtTransaction, InDoubtWork, Listing, LogVerification,
    MemberStatus, NodeStatus, SagaTimeline, UnfinishedSaga,
};
use crate::node::admin_agent::AgentMsg;

#[test]
fn forwarded_requests_match_their_fixture() {
    check(
        "admin@1",
        &[
            ("message", cbor!(AgentMsg)),
            ("reply", cbor!(Result<(u16, Bytes), String>)),
        ],
    );
}

#[test]
fn bodies_match_their_fixture() {
    check(
        "admin-v1",
        &[
            ("error", json::<ErrorBody>),
            ("status", json::<NodeStatus>),
            ("members", json::<Vec<MemberStatus>>),
            ("changed", json::<Changed>),
            ("verification", json::<Vec<LogVerification>>),
            ("entity", json::<EntityInfo<Value>>),
            ("history", json::<EntityHistory>),
            ("tasks", json::<Listing<TaskInfo>>),
            ("parked", json::<Listing<ParkedMessage>>),
            ("projections", json::<Listing<ProjectionStatus>>),
            ("sagas", json::<Listing<UnfinishedSaga>>),
            ("timeline", json::<SagaTimeline>),
            ("transactions", json::<Listing<InDoubtTransaction>>),
            ("in-doubt", json::<Listing<InDoubtWork>>),
            ("resolved", json::<Listing<String>>),
            ("peer-step", json::<Step>),
            ("peer-saga-command", json::<Command>),
            ("peer-resolution", json::<Resolution>),
        ],
    );
}
