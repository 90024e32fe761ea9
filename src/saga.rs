//! Sagas: crash-safe multi-step transactions with compensation, by orchestration or choreography.
//!
//! The steps of a saga each commit independently. If one is refused, the completed ones are
//! compensated. A saga that has started resumes after a crash, on any node. The pattern is from
//! Garcia-Molina and Salem, *Sagas* (1987).
//!
//! A [`SagaDefinition`] declares the steps, each of which gets a [`StepContext`] and can fail with
//! a [`StepError`]. [`Sagas`] starts sagas and returns their results. A [`Choreography`] runs them
//! without an orchestrator.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//! use greenroom::saga::{SagaDefinition, StepContext, StepError};
//!
//! // Each step calls another service, and passes it `step.idempotency_key()`.
//! async fn reserve(step: StepContext<u32>) -> Result<(), StepError> { Ok(()) }
//! async fn release(step: StepContext<u32>) -> Result<(), StepError> { Ok(()) }
//! async fn charge(step: StepContext<u32>) -> Result<(), StepError> { Ok(()) }
//! async fn refund(step: StepContext<u32>) -> Result<(), StepError> { Ok(()) }
//!
//! # #[cfg(feature = "cluster")]
//! async fn place_order(cluster: &Cluster, quantity: u32) -> ActorResult {
//!     let order = SagaDefinition::builder("order")
//!         .compensatable("reserve", [], reserve, release)
//!         .compensatable("charge", ["reserve"], charge, refund)
//!         .build()?;
//!     let orders = cluster.sagas("orders", order).await?;
//!
//!     if let Err(aborted) = orders.run("order-1", quantity).await? {
//!         println!("the order has failed: {aborted}");
//!     }
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/entities/sagas.md` in the repository.

#[cfg(any(feature = "postgres", feature = "testkit"))]
#[doc(inline)]
pub use greenroom_durable::saga::InboxSaga;
#[doc(inline)]
pub use greenroom_durable::saga::{
    Aborted, ActiveSaga, AdmissionConfig, AdmissionInfo, Choreography, FailedStep, HistoryEvent,
    HistoryEventKind, IdempotencyKey, IdempotencyTable, LockConflict, ReceiverError, SagaConfig,
    SagaDefinition, SagaDefinitionBuilder, SagaError, SagaName, SagaOutcome, SagaSignal, SagaState,
    Sagas, SemanticLocks, StepConfig, StepContext, StepError, StepGraphError, WaitTime,
    WaitingStep,
};
