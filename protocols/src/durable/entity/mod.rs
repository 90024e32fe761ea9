//! One entity: the trait that a user implements, and the actor that runs its handlers.
//!
//! This folder owns the state of each active entity and the polls that wait for it. Each actor has
//! its own, so none of it is in the engine.

mod activation;
pub(super) mod actor;
pub(super) mod context;
pub(super) mod definition;
pub(super) mod followers;
mod handler_log;
pub(super) mod host;
pub(super) mod instance;
pub(super) mod keys;
mod outcomes;
mod pending_tasks;
mod rebuild;
mod repair;
pub(super) mod reply_types;
pub(super) mod request_filter;
pub(super) mod starts;
mod task_changes;
#[cfg(feature = "testkit")]
mod testkit;
