//! Atomic commitment by two-phase commit with presumed abort or presumed commit (Mohan, Lindsay and
//! Obermarck, *Transaction management in the R\* distributed database management system*, 1986).
//!
//! A [`Coordinator`] asks one [`Participant`] after another to prepare its operation and to vote.
//! It commits if all participants vote yes and aborts otherwise, and then sends them the
//! [`Decision`]. The [`Presumption`] determines which records and acknowledgments can be left out.
//!
//! # Design
//!
//! All coordinators ask in the order of the participants' names. A transaction that waits for a
//! lock therefore holds locks only at earlier participants, and no cycle can span two of them.
//!
//! R\* lets a participant that only reads release its locks when it votes. That is correct only if
//! the transaction has taken all its locks before voting starts. Here a participant takes them as
//! it prepares, so each one keeps them until the decision.
//!
//! # Examples
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//!
//! use greenroom_machine::Machine;
//! use greenroom_protocols_core::two_phase::{Coordinator, CoordinatorInput, CoordinatorOutput};
//!
//! fn transfer(coordinator: &mut Coordinator<&'static str, i64>, now: Duration) {
//!     let operations = BTreeMap::from([("north", -200), ("south", 200)]);
//!     coordinator.handle(now, CoordinatorInput::Begin { id: 1, operations });
//!
//!     while let Some(output) = coordinator.poll_output() {
//!         match output {
//!             CoordinatorOutput::Send(participant, message) => { /* Send the message. */ }
//!             CoordinatorOutput::Persist { record, .. } => { /* Append it to the log. */ }
//!             CoordinatorOutput::Decided(id, result) => println!("{id} has ended: {result:?}"),
//!             CoordinatorOutput::PersistConditional { .. } => unreachable!(),
//!         }
//!     }
//! }
//! ```
//!
//! The guide is `docs/machines.md#two-phase-commit-state-machines` in the repository. It describes
//! the messages and the guarantees.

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
