//! Atomic commitment by two-phase commit with presumed abort or presumed commit (Mohan, Lindsay and
//! Obermarck, *Transaction management in the R\* distributed database management system*, 1986).
//!
#![doc = include_str!("../../../../docs/internals/two_phase.md")]

mod config;
mod coordinator;
mod log;
mod message;
mod participant;
mod transaction;

pub use config::TwoPhaseConfig;
pub use coordinator::{Coordinator, CoordinatorInput, CoordinatorOutput};
pub use log::{
    CoordinatorHistory, CoordinatorLog, CoordinatorRecord, ParticipantLog, ParticipantRecord,
};
pub use message::{Message, PrepareInfo};
pub use participant::{InDoubt, Participant, ParticipantInput, ParticipantOutput};
pub use transaction::{
    BranchOutcome, CommitError, Decision, NoVoteReason, Presumption, TransactionId, Vote,
};

#[cfg(test)]
mod tests;
