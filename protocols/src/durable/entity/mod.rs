//! One entity: the trait that a user implements, and the actor that runs its handlers.
//!
//! This folder owns the state of each entity in memory and the polls that wait for it. Only its
//! actor changes them, so none of it is in the engine.

mod activation;
pub(super) mod actor;
mod cache;
mod calls;
mod causes;
pub(super) mod context;
pub(super) mod definition;
mod deliveries;
mod execution;
pub(super) mod followers;
mod handler;
mod handler_log;
pub(super) mod host;
mod idle;
pub(super) mod instance;
pub(super) mod keys;
mod loading;
mod outcomes;
mod pending_tasks;
mod polls;
mod preparation;
mod probes;
mod rebuild;
mod repair;
pub(super) mod reply_types;
pub(super) mod request_filter;
mod snapshots;
pub(super) mod starts;
mod steps;
mod task_changes;
mod task_control;
#[cfg(feature = "testkit")]
mod testkit;
