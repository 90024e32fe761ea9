//! Sagas: independently committed steps that either all complete or are all compensated
//! (Garcia-Molina and Salem, *Sagas*, 1987).
//!
#![doc = include_str!("../../../../docs/internals/saga.md")]

mod choreography_progress;
mod config;
mod idempotency_key;
mod idempotency_table;
mod machine;
mod output;
mod semantic_locks;
mod step_graph;
mod step_state;

pub use choreography_progress::{Progress, StepAction, StepStatus};
pub use config::{SagaConfig, SagaPlan, StepConfig};
pub use idempotency_key::IdempotencyKey;
pub use idempotency_table::{IdempotencyTable, ReceiverError};
pub use machine::{Input, Saga, SignalState, StepRetry};
pub use output::{AbortCause, Output, SagaLogRecord, SagaOutcome};
pub use semantic_locks::{LockConflict, SemanticLocks};
pub use step_graph::{StepGraph, StepGraphBuilder, StepGraphError, StepKind};
pub use step_state::{StepOutcome, StepState};

#[cfg(test)]
mod tests;
