//! Observability for pipelines: events, metrics and logging.
//!
//! A pipeline reports what its policies do, such as opening a breaker or retrying a call.
//! [`Pipeline::subscribe`](crate::Pipeline::subscribe) returns a [`PipelineEvents`] subscription,
//! which receives a [`PipelineEvent`] for each such action. A subscriber that lags loses the oldest
//! events.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::pipeline::{EventKind, Pipeline};
//!
//! async fn report_outages(pipeline: &Pipeline) {
//!     let mut events = pipeline.subscribe();
//!     while let Some(event) = events.recv().await {
//!         if matches!(event.kind, EventKind::BreakerOpened { .. }) {
//!             eprintln!("{event}");
//!         }
//!     }
//! }
//! ```
//!
//! The guide is `docs/resilience/events.md` in the repository.

mod bus;
mod event;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
mod subscription;

pub(super) use bus::EventBus;
pub use event::{EventKind, PipelineEvent};
pub use subscription::PipelineEvents;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
