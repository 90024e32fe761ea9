//! Sagas: crash-safe multi-step transactions with compensation, by orchestration or choreography.
//!
//! `greenroom::saga` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/entities/sagas.md` in the repository.

mod admission;
mod admission_config;
mod any_definition;
mod choreography;
mod config;
mod definition;
mod entity_step;
mod error;
mod handle;
mod hosted;
mod idempotency_keys;
#[cfg(any(feature = "postgres", feature = "testkit"))]
mod inbox;
pub(crate) mod info;
mod input;
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub mod reflection;
mod stand_in;
mod status;
mod step_context;

pub use admission_config::{AdmissionConfig, AdmissionInfo};
pub(crate) use any_definition::AnyDefinition;
pub use choreography::{Choreography, ChoreographyExt};
pub(crate) use choreography::{
    STEP_TYPE_PREFIX, is_shared_by_choreographies, visit_choreographies,
};
pub use config::{SagaConfig, StepConfig};
pub use definition::{SagaDefinition, SagaDefinitionBuilder, SagaSignal, WaitTime};
pub use error::{Aborted, SagaError};
#[doc(inline)]
pub use greenroom_protocols_core::saga::{
    IdempotencyKey, IdempotencyTable, LockConflict, ReceiverError, SagaOutcome, SemanticLocks,
    StepGraphError,
};
pub use handle::{AnySagas, Sagas, SagasExt};
pub(crate) use hosted::{visit_awaited_sagas, visit_sagas};
pub(crate) use idempotency_keys::Executor;
#[cfg(any(feature = "postgres", feature = "testkit"))]
pub use inbox::InboxSaga;
pub(crate) use info::SagasInfo;
pub(crate) use input::SagaInput;
pub use status::{ActiveSaga, FailedStep, HistoryEvent, HistoryEventKind, SagaState, WaitingStep};
pub use step_context::StepContext;
pub(crate) use step_context::{Outputs, StepWrites};

pub use crate::attempt::StepError;
pub use crate::sagas::SagaName;
