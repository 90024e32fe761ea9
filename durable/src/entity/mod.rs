//! One entity: the trait that a user implements, and the actor that runs its handlers.
//!
//! This folder owns the state of each entity in memory and the polls that wait for it. Only its
//! actor changes them, so none of it is in the engine.

mod activation;
pub(crate) mod actor;
mod cache;
mod calls;
mod causes;
pub(crate) mod context;
pub(crate) mod definition;
mod deliveries;
mod execution;
pub(crate) mod followers;
mod handler;
mod handler_log;
pub(crate) mod host;
mod idle;
pub(crate) mod instance;
pub(crate) mod keys;
mod loading;
mod outcomes;
mod pending_tasks;
mod polls;
mod preparation;
mod probes;
mod rebuild;
mod repair;
pub(crate) mod reply_types;
pub(crate) mod request_filter;
mod snapshots;
pub(crate) mod starts;
mod steps;
mod task_changes;
mod task_control;
#[cfg(feature = "testkit")]
mod testkit;
