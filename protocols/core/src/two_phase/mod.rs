//! Transactions that all participants commit or none of them: two-phase commit with presumed abort
//! or presumed commit (Mohan, Lindsay and Obermarck, *Transaction management in the R\* distributed
//! database management system*, 1986).
//!
#![doc = include_str!("../../docs/two_phase.md")]

mod config;
mod coordinator;
mod input;
mod known;
mod log;
mod message;
mod participant;
mod stage;
mod task;
mod transaction;

pub use config::TwoPhaseConfig;
pub use coordinator::Coordinator;
pub use input::{CoordinatorInput, CoordinatorOutput};
pub use known::{CoordinatorHistory, ParticipantLog, ParticipantRecord};
pub use log::{CoordinatorLog, CoordinatorRecord};
pub use message::{Message, PrepareInfo};
pub use participant::{InDoubt, Participant};
pub use task::{ParticipantInput, ParticipantOutput};
pub use transaction::{
    BranchOutcome, CommitError, Decision, NoVoteReason, Presumption, TransactionId, Vote,
};

#[cfg(test)]
mod tests;
