//! The admin API, which the `greenroom` command uses, and the types of its responses.
//!
#![doc = include_str!("../../docs/admin.md")]

mod auth;
mod backup;
mod drain;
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

pub use backup::BACKUP_WARNING_HEADER;
pub use responses::{
    Changed, ErrorBody, InDoubtTransaction, Listing, LogStatus, MemberStatus, NodeStatus, Role,
    UnfinishedSaga,
};
pub(crate) use server::{Server, start};
