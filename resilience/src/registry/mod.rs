//! A [`Registry`] of named pipelines, with configuration files and hot reloading.
//!
//! Pipelines are defined in code, or in TOML or JSON files (feature `config`). They can be
//! reconfigured while calls are in flight, and their policies keep their state: an open breaker
//! stays open, for example.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::Registry;
//!
//! # #[cfg(feature = "config")] {
//! let config = r#"
//!     [instances.inventory]
//!     timeout = "2s"
//! "#;
//!
//! let registry = Registry::new();
//! registry.load_str("pipelines.toml", config).expect("the configuration is valid");
//! let inventory = registry.get("inventory").expect("the configuration defines it");
//! # }
//! ```
//!
//! The guide is `docs/resilience/registry.md` in the repository.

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
