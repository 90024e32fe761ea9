//! One entity: the trait that a user implements, and the actor that runs its handlers.
//!
//! This folder owns the state of each entity in memory and the polls that wait for it. Only its
//! actor changes them, so none of it is in the engine.

pub(crate) mod activation;
pub(crate) mod actor;
mod cache;
pub(crate) mod context;
pub(crate) mod definition;
pub(crate) mod followers;
pub(crate) mod host;
mod idle;
pub(crate) mod instance;
pub(crate) mod keys;
pub(crate) mod reply_types;
