//! Fault and latency injection, configured with [`ChaosConfig`] (feature `chaos`).
//!
//! The chaos policy makes some attempts fail or take longer, so that you can test the surrounding
//! policies before a real outage does. With a [seed](crate::pipeline::PipelineBuilder::seed), the
//! same sequence of calls gets the same faults.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::{ChaosConfig, Pipeline};
//!
//! // Refuse 30% of the attempts.
//! let faults = ChaosConfig::new().refused_rate(0.3);
//! let shop = Pipeline::builder("shop").chaos(faults).seed(7).build()?;
//! # Ok::<(), greenroom_resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/pipeline.md#fault-injection` in the repository.

mod config;
mod fault;
mod injector;

pub use config::ChaosConfig;
pub(crate) use fault::InjectedFault;
pub(crate) use injector::FaultInjector;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
