//! What a pipeline does: events, metrics, and lines in the log.

#![doc = include_str!("../../../docs/events.md")]

mod event;
mod hub;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
mod subscription;

pub use event::{Event, EventKind};
pub(super) use hub::Hub;
pub use subscription::Events;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
