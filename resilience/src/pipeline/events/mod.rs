//! Observability for pipelines: events, metrics and logging.
//!
#![doc = include_str!("../../../../docs/resilience/events.md")]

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
