//! Sagas: crash-safe multi-step transactions with compensation, by orchestration or choreography.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::saga::{
    Aborted, ActiveSaga, AdmissionConfig, AdmissionInfo, Choreography, FailedStep, HistoryEvent,
    HistoryEventKind, IdempotencyKey, IdempotencyTable, LockConflict, ReceiverError, SagaConfig,
    SagaDefinition, SagaDefinitionBuilder, SagaError, SagaName, SagaOutcome, SagaSignal, SagaState,
    Sagas, SemanticLocks, StepConfig, StepContext, StepError, StepGraphError, WaitTime,
    WaitingStep, guide,
};
