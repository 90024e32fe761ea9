//! Fault and latency injection, configured with [`ChaosConfig`] (feature `chaos`).
//!
#![doc = include_str!("../../../docs/resilience/chaos.md")]

mod config;
mod fault;
mod injector;

pub use config::ChaosConfig;
pub(crate) use fault::InjectedFault;
pub(crate) use injector::FaultInjector;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
