//! Sagas: crash-safe multi-step transactions with compensation, by orchestration or choreography.
//!
#![doc = include_str!("../../docs/saga.md")]

mod admission;
mod any_definition;
mod archive;
mod choreography;
mod choreography_service;
mod definition;
mod history;
mod idempotency_keys;
mod input;
mod orchestrator_actor;
mod orchestrator_handle;
mod partition;
mod retention;
mod saga_io;
mod sharded;
mod step_context;
mod store;

pub use admission::{AdmissionConfig, AdmissionInfo, InvalidAdmissionConfig};
pub use choreography::{Choreography, SagaStatus};
pub use definition::{SagaDefinition, SagaDefinitionBuilder};
#[doc(inline)]
pub use greenroom_protocols_core::saga::{
    IdempotencyKey, IdempotencyTable, LockConflict, ReceiverError, SagaConfig, SagaOutcome,
    SemanticLocks, StepGraphError,
};
pub use history::{HistoryEvent, HistoryEventKind};
pub(crate) use orchestrator_actor::OutcomeCounts;
pub use orchestrator_actor::{ActiveSaga, SagaState};
pub use orchestrator_handle::{Orchestrator, SagaError};
pub(crate) use sharded::shard_of_saga;
pub use sharded::{AnySagas, Sagas};
pub use step_context::{StepContext, StepError};
pub use store::{SagaStore, SagaStoreCommand, SagaStoreState};
