//! Sagas: independently committed steps that either all complete or are all compensated
//! (Garcia-Molina and Salem, *Sagas*, 1987).
//!
#![doc = include_str!("../../docs/saga.md")]

mod config;
mod idempotency;
mod key;
mod machine;
mod output;
mod progress;
mod semantic_locks;
mod state;
mod step_graph;

pub use config::SagaConfig;
pub use idempotency::{IdempotencyTable, ReceiverError};
pub use key::IdempotencyKey;
pub use machine::{Input, Saga};
pub use output::{Output, SagaLogRecord, SagaOutcome};
pub use progress::{Progress, StepAction, StepStatus};
pub use semantic_locks::{LockConflict, SemanticLocks};
pub use state::StepOutcome;
pub use step_graph::{StepGraph, StepGraphBuilder, StepGraphError, StepKind};

#[cfg(test)]
mod tests;
