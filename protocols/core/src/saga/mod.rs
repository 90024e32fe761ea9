//! Sagas: independently committed steps that either all complete or are all compensated
//! (Garcia-Molina and Salem, *Sagas*, 1987).
//!
//! A [`StepGraph`] defines the steps and their dependencies, and a [`Saga`] executes them. Its
//! driver calls the receivers and stores the log, from which a saga resumes after a crash. With
//! [`Progress`], services decide for their own steps without an orchestrator. A receiver recognizes
//! repeated requests with an [`IdempotencyTable`].
//!
//! # Examples
//!
//! ```
//! use greenroom_machine::Machine;
//! use greenroom_protocols_core::saga::{Output, Saga};
//!
//! fn drive(saga: &mut Saga<String>) {
//!     while let Some(output) = saga.poll_output() {
//!         match output {
//!             Output::Persist(seq, records) => { /* Write them, then pass in `Persisted`. */ }
//!             Output::Execute(step) => { /* Call the receiver, then pass in `StepFinished`. */ }
//!             Output::Finished(outcome) => println!("the saga has ended: {outcome:?}"),
//!             _ => { /* Resolve and compensate steps. */ }
//!         }
//!     }
//! }
//! ```
//!
//! The guide is `docs/machines.md#saga-state-machine` in the repository.

mod choreography_progress;
mod idempotency_key;
mod idempotency_table;
mod machine;
mod output;
mod plan;
mod semantic_locks;
mod step_graph;
mod step_state;

pub use choreography_progress::{Progress, StepAction, StepStatus};
pub use idempotency_key::IdempotencyKey;
pub use idempotency_table::{IdempotencyTable, ReceiverError};
pub use machine::{Input, Saga, SignalState, StepRetry};
pub use output::{AbortCause, Output, SagaLogRecord, SagaOutcome};
pub use plan::{SagaPlan, StepLimits};
pub use semantic_locks::{LockConflict, SemanticLocks};
pub use step_graph::{StepGraph, StepGraphBuilder, StepGraphError, StepKind};
pub use step_state::{StepOutcome, StepState};

#[cfg(test)]
mod tests;
