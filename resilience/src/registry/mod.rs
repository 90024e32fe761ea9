//! A [`Registry`] of named pipelines, with configuration files and hot reloading.
//!
#![doc = include_str!("../../../docs/resilience/registry.md")]

#[cfg(feature = "config")]
pub mod config;
mod error;
#[expect(clippy::module_inception, reason = "named after its main type")]
mod registry;

pub use error::RegistryError;
pub use registry::Registry;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
