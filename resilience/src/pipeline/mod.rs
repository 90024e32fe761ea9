//! Pipelines, which compose several resilience policies around any async call.
//!
//! Build one [`Pipeline`] for each service that you call, and share it: its clones share all state.
//! Policies apply in the order in which they are added to the [`PipelineBuilder`], outermost first,
//! and `build` returns an error for an invalid order.
//!
//! A [`CallBuilder`] sets the options of a single call. A failed call returns a [`CallError`],
//! which reports whether the service may have executed it. A [`KeyedPipeline`] keeps separate state
//! for each host or tenant.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
//!
//! # async fn fetch_stock(_: &str) -> std::io::Result<u32> { Ok(7) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let inventory = Pipeline::builder("inventory")
//!     .timeout(Duration::from_secs(2))
//!     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
//!     .build()?;
//!
//! let stock = inventory.call(|| fetch_stock("sku-1")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The guide is `docs/resilience/pipeline.md` in the repository.

mod attempt;
mod breaker_call;
mod builder;
mod call_builder;
mod call_future;
mod call_mut;
mod call_on_blocking_pool;
mod call_on_current_thread;
mod call_options;
mod call_state;
#[cfg(feature = "stream")]
mod call_stream;
mod classifier;
pub(crate) mod error;
pub mod events;
mod execution;
mod hedged_attempts;
mod inner_result;
mod keyed;
mod lint;
mod loan;
mod name;
pub(crate) mod nesting;
#[cfg_attr(
    not(all(feature = "stream", feature = "tonic")),
    allow(dead_code, reason = "each feature that streams uses a part")
)]
mod open_call;
mod permits;
#[expect(clippy::module_inception, reason = "named after its main type")]
mod pipeline;
mod policy_rejection;
mod policy_state;
mod reloadable;
mod retry_call;
mod snapshot;
mod timer_deferral;
mod validate;

pub use attempt::{Attempt, MakeAttempt, WithAttempt};
pub use builder::PipelineBuilder;
pub use call_builder::CallBuilder;
pub use call_future::CallFuture;
pub use call_mut::{MutGuard, WithMut};
pub use call_options::CallOptions;
#[cfg(feature = "stream")]
pub use call_stream::CallStream;
pub use classifier::{Classify, RetryAfter, Unclassified};
pub use error::{CallError, RejectReason, Rejected};
pub use events::{EventKind, PipelineEvent, PipelineEvents};
pub use keyed::KeyedPipeline;
pub use lint::Lint;
#[cfg(any(feature = "reqwest", all(feature = "http", feature = "tower")))]
pub(crate) use open_call::OpenCall;
pub use pipeline::Pipeline;
pub use retry_call::{RetryCall, RetryFuture, retry};
pub use snapshot::PipelineSnapshot;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
