//! Pipelines, which compose several resilience policies around any async call.
//!
#![doc = include_str!("../../../docs/resilience/pipeline.md")]

mod attempt;
mod builder;
mod call_builder;
mod call_future;
mod call_mut;
mod call_on_blocking_pool;
mod call_on_current_thread;
mod call_options;
mod call_state;
mod classifier;
pub(crate) mod error;
pub mod events;
mod execution;
mod hedged_attempts;
mod keyed;
mod lint;
mod name;
mod permits;
#[expect(clippy::module_inception, reason = "named after its main type")]
mod pipeline;
mod policy_rejection;
mod policy_state;
mod reloadable;
mod snapshot;
mod validate;

pub use attempt::{Attempt, MakeAttempt, WithAttempt};
pub use builder::PipelineBuilder;
pub use call_builder::CallBuilder;
pub use call_future::CallFuture;
pub use call_mut::{MutGuard, WithMut};
pub use call_options::CallOptions;
pub use classifier::{Classify, RetryAfter, Unclassified};
pub use error::{CallError, RejectReason, Rejected};
pub use events::{EventKind, PipelineEvent, PipelineEvents};
pub use keyed::KeyedPipeline;
pub use lint::Lint;
pub use pipeline::Pipeline;
pub use snapshot::PipelineSnapshot;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
