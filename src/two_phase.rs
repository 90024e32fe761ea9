//! Two-phase commit (2PC): atomic transactions across several participants.
//!
//! A [`Coordinator`] begins a [`Transaction`], which enlists an operation for each [`Participant`]
//! by its [`ParticipantKey`]. Either all participants commit or none does, even if nodes crash. A
//! participant manages a [`TransactionalTable`], a database with `PostgresResource` (feature
//! `postgres`), or a [`ResourceManager`] of your own. The protocol is that of R\* (Mohan, Lindsay
//! and Obermarck, 1986).
//!
//! Everything that a transaction locks stays locked until it finishes, so transactions are
//! serializable. If one takes more than milliseconds, use a [saga](crate::saga).
//!
//! # Examples
//!
//! ```
//! use greenroom::two_phase::{Coordinator, ParticipantKey, TransactionError};
//!
//! /// Each of these participants adds an amount to its balance.
//! const NORTH: ParticipantKey<i64> = ParticipantKey::from_static("north");
//! const SOUTH: ParticipantKey<i64> = ParticipantKey::from_static("south");
//!
//! async fn transfer(coordinator: &Coordinator, cents: i64) -> Result<(), TransactionError> {
//!     coordinator.begin().enlist(&NORTH, &-cents).enlist(&SOUTH, &cents).commit().await
//! }
//! ```
//!
//! The guide is `docs/cluster/two_phase.md` in the repository.

#[cfg(feature = "testkit")]
#[doc(inline)]
pub use greenroom_protocols::two_phase::run_conformance_suite;
#[doc(inline)]
pub use greenroom_protocols::two_phase::{
    Coordinator, Decision, EndpointName, InDoubt, NoVoteReason, Participant, ParticipantKey,
    ParticipantLog, ParticipantRecord, Presumption, ResourceManager, RowLocked, TableOperation,
    TableTransaction, Transaction, TransactionError, TransactionId, TransactionStatus,
    TransactionalTable, TwoPhaseConfig, Vote,
};
#[cfg(feature = "postgres")]
#[doc(inline)]
pub use greenroom_protocols::two_phase::{DatabaseError, PostgresResource, SqlOperation};
