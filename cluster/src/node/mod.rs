//! The parts of a node that are the same on every backend.

#[cfg(feature = "axum")]
pub(crate) mod admin_agent;
#[cfg(feature = "axum")]
pub(crate) mod admin_state;
mod any_log;
mod health;
mod local;
mod log_id;
mod registry;
mod tasks;
mod topology;

pub(crate) use any_log::AnyLog;
#[cfg(feature = "postgres")]
pub(crate) use health::EntityWrites;
pub(crate) use local::LocalNode;
pub(crate) use log_id::LogId;
pub(crate) use registry::{Check, Registry};
pub(crate) use tasks::{SharedResult, Tasks};
pub(crate) use topology::{DEFAULT_NAME, Topology};
