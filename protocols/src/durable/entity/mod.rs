//! One entity: the trait that a user implements, and the actor that runs its handlers.
//!
//! This folder owns the state of each active entity and the polls that wait for it. Each actor has
//! its own, so none of it is in the engine.

mod activation;
pub(super) mod actor;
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
pub(super) mod instance;
pub(super) mod keys;
mod loading;
mod outcomes;
mod pending_tasks;
mod polls;
mod preparation;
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
