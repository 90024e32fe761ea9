//! Two-phase commit (2PC): atomic transactions across several participants.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::two_phase::{
    Coordinator, Decision, EndpointName, InDoubt, NoVoteReason, Participant, ParticipantKey,
    Presumption, RowLocked, TableOperation, TableTransaction, Transaction, TransactionError,
    TransactionId, TransactionalTable, TwoPhaseConfig, guide,
};
#[cfg(feature = "postgres")]
#[doc(inline)]
pub use greenroom_protocols::two_phase::{DatabaseError, PostgresResource, SqlOperation};
