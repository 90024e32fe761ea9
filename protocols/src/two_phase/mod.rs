//! Two-phase commit (2PC): atomic transactions across several participants.
//!
//! `greenroom::two_phase` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/cluster/two_phase.md` in the repository.

#[cfg(feature = "testkit")]
mod conformance;
mod coordinator;
mod decision_log;
mod discovery;
mod error;
mod failover;
mod participant;
#[cfg(feature = "postgres")]
mod postgres_resource;
mod recovery_supervisor;
mod request_table;
mod requests;
mod resource_manager;
mod table_transaction;
mod transaction;
mod transactional_table;

#[cfg(test)]
mod golden_tests;

#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub use coordinator::{Coordinator, CoordinatorExt, TransactionsInfo};
pub use decision_log::{CoordinatorState, DecisionLog, DecisionLogCommand};
pub use discovery::{EndpointName, ParticipantKey, enable_discovery};
pub use error::TransactionError;
pub use failover::run_coordinator_failover;
#[doc(inline)]
pub use greenroom_protocols_core::two_phase::{
    Decision, NoVoteReason, Presumption, TransactionId, TwoPhaseConfig, Vote,
};
pub use participant::{InDoubt, Participant, ParticipantKeyExt};
#[cfg(feature = "postgres")]
pub use postgres_resource::{DatabaseError, PostgresResource, SqlOperation};
pub use request_table::TransactionStatus;
#[doc(hidden)]
pub use request_table::{Opening, Refusal, RequestKey};
pub use resource_manager::{ParticipantLog, ParticipantRecord, ResourceManager};
pub use table_transaction::{RowLocked, TableTransaction};
pub use transaction::Transaction;
pub use transactional_table::{TableOperation, TransactionalTable};
