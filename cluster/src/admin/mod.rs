//! The admin API, which the `greenroom` command uses, and the types of its responses.
//!
#![doc = include_str!("../../../docs/cluster/admin.md")]

mod auth;
mod backup;
mod cbor;
mod dashboard;
mod drain;
mod entities;
mod error;
mod parked;
mod peers;
mod projections;
mod reconfigure;
mod responses;
mod routes;
mod sagas;
mod server;
mod status;
mod tls;
mod transactions;
mod verify;

#[cfg(test)]
mod golden_tests;

pub(crate) use auth::load_token;
pub use backup::BACKUP_WARNING_HEADER;
pub use cbor::record_to_json;
pub use responses::{
    Changed, EntityEvent, EntityHistory, ErrorBody, InDoubtTransaction, Listing, LogStatus,
    LogVerification, MemberStatus, NodeStatus, Role, SagaTimeline, TimelineEvent, UnfinishedSaga,
};
pub(crate) use server::{Server, start};
