//! Sagas: several steps that end all done or all undone, whatever crashes.
//!
#![doc = include_str!("../../docs/saga.md")]

mod choreography;
mod context;
mod definition;
mod executor;
mod history;
mod host;
mod input;
mod orchestrator;
mod orchestrator_actor;
mod service;

pub use choreography::{Choreography, SagaStatus};
pub use context::{StepContext, StepError};
pub use definition::{SagaDefinition, SagaDefinitionBuilder};
#[doc(inline)]
pub use greenroom_protocols_core::saga::{
    IdempotencyKey, IdempotencyTable, InvalidDefinition, LockConflict, ReceiverError, SagaConfig,
    SagaOutcome, SemanticLocks,
};
pub use history::{HistoryEvent, HistoryEventKind};
pub use orchestrator::{Orchestrator, SagaError};
pub use orchestrator_actor::ActiveSaga;
