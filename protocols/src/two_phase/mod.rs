//! Two-phase commit: transactions that are done at several places, or at none.
//!
#![doc = include_str!("../../docs/two_phase.md")]

#[cfg(feature = "testkit")]
mod conformance;
mod coordinator;
mod decision_log;
mod discovery;
mod failover;
mod participant;
#[cfg(feature = "postgres")]
mod postgres;
mod recovery;
mod resource;
mod table;
mod table_transaction;

use greenroom_protocols_core::two_phase as core;

#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub use coordinator::{Coordinator, Transaction, TransactionError};
#[doc(inline)]
pub use core::{CommitError, Decision, NoVoteReason, Presumption, TwoPhaseConfig, Vote};
pub use decision_log::{CoordinatorState, DecisionLog, DecisionLogCommand};
pub use discovery::{InvalidName, ParticipantKey, PartyName, enable_discovery};
pub use failover::run_coordinator_failover;
pub use participant::{InDoubt, Participant};
#[cfg(feature = "postgres")]
pub use postgres::{DatabaseError, PostgresResource, SqlOperation};
pub use resource::ResourceManager;
pub use table::{TableOperation, TransactionalTable};
pub use table_transaction::{RowLocked, TableTransaction};

/// Names a transaction: who decides it, in which of its lives, and the how many-th there.
pub type TransactionId = core::TransactionId<PartyName>;

/// What a participant writes down.
pub type ParticipantRecord = core::ParticipantRecord<PartyName>;

/// What a participant has written down.
pub type ParticipantLog = core::ParticipantLog<PartyName>;
