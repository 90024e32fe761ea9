//! The admin API, which the `greenroom` command uses, and the types of its responses.
//!
//! A node serves the API if `admin.listen` is set, and forwards requests to the other nodes. A tool
//! can decode its JSON responses into the types of this module, such as [`NodeStatus`],
//! [`MemberStatus`] and [`Listing`]. A failed request returns an [`ErrorBody`].
//!
//! # Examples
//!
//! ```
//! use greenroom::unstable::admin::NodeStatus;
//!
//! /// Prints the response to `GET /v1/status`.
//! fn print_status(status: &NodeStatus) {
//!     println!("{} owns {} shards", status.node, status.shards);
//!     for reason in &status.not_ready {
//!         println!("it is not ready: {reason}");
//!     }
//! }
//! ```
//!
//! The guide is `docs/cluster/admin.md` in the repository. It lists the routes.

mod auth;
mod backup;
mod cbor;
mod dashboard;
mod drain;
mod entities;
mod error;
mod in_doubt;
#[cfg(feature = "postgres")]
mod operator;
mod parked;
mod peers;
mod projections;
mod reconfigure;
mod responses;
mod routes;
mod sagas;
mod server;
mod status;
mod tasks;
mod timers;
mod tls;
mod transactions;
mod verify;

#[cfg(test)]
mod golden_tests;

#[cfg(feature = "postgres")]
pub use crate::backend::{inbox_sql, schema_sql};
pub(crate) use auth::load_token;
pub use backup::BACKUP_WARNING_HEADER;
pub use cbor::record_to_json;
pub use greenroom_durable::Wait;
pub use greenroom_protocols::sharding::PauseReason;
#[cfg(feature = "postgres")]
pub use operator::Operator;
pub use responses::{
    Changed, EntityDetails, EntityEvent, EntityHistory, ErrorBody, InDoubtTransaction, InDoubtWork,
    Listing, LogStatus, LogVerification, MemberStatus, NodeStatus, Role, SagaTimeline,
    TimelineEvent, UnfinishedSaga,
};
pub(crate) use server::{Server, start};
