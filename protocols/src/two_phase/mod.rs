//! Two-phase commit: transactions that are done at several places, or at none.
//!
#![doc = include_str!("../../docs/two_phase.md")]

mod conformance;
mod coordinator;
mod decision_log;
mod decisions;
mod discovery;
#[cfg(feature = "postgres")]
mod gid;
mod participant;
#[cfg(feature = "postgres")]
mod postgres;
mod recovery;
mod resource;
mod seat;
#[cfg(feature = "postgres")]
mod sql;
mod stand_in;
mod table;
mod table_transaction;
mod transactions;

use greenroom_protocols_core::two_phase as core;

pub use conformance::run_conformance_suite;
#[doc(inline)]
pub use core::{CommitError, Decision, NoVoteReason, Presumption, TwoPhaseConfig, Vote};
pub use decisions::{CoordinatorState, DecisionLog, DecisionLogCommand};
pub use discovery::{InvalidName, ParticipantKey, PartyName, enable_discovery};
#[cfg(feature = "postgres")]
pub use postgres::{DatabaseError, PostgresResource, SqlOperation};
pub use resource::ResourceManager;
pub use seat::{InDoubt, Participant};
pub use stand_in::run_coordinator_failover;
pub use table::{TableOperation, TransactionalTable};
pub use table_transaction::{RowLocked, TableTransaction};
pub use transactions::{Coordinator, Transaction, TransactionError};

/// Names a transaction: who decides it, in which of its lives, and the how many-th there.
pub type TransactionId = core::TransactionId<PartyName>;

/// What a participant writes down.
pub type ParticipantRecord = core::ParticipantRecord<PartyName>;

/// What a participant has written down.
pub type ParticipantLog = core::ParticipantLog<PartyName>;
