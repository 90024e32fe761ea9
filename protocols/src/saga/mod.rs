//! Sagas: several steps that end all done or all undone, whatever crashes.
//!
#![doc = include_str!("../../docs/saga.md")]

mod call;
mod choreography;
mod desk;
mod executor;
mod history;
mod input;
mod plan;
mod run;
mod sagas;
mod service;
mod stepping;
mod telling;

pub use call::{Call, StepError};
pub use choreography::{Choreography, Standing};
pub use desk::Open;
#[doc(inline)]
pub use greenroom_protocols_core::saga::{
    Claimed, Claims, End, InvalidDefinition, Key, NotDone, Receipts, Settings,
};
pub use history::{Event, What};
pub use plan::{Plan, PlanBuilder};
pub use sagas::{SagaError, Sagas};
