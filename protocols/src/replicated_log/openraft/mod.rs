//! A consensus backend for services that already run openraft (feature `openraft`).
//!
#![doc = include_str!("../../../docs/openraft.md")]

mod backend;
mod lease;
mod state_machine;
mod type_config;

pub use backend::{ForwardedRequest, Openraft};
pub use state_machine::{SnapshotBuilder, StateMachineAdapter};
pub use type_config::TypeConfig;
