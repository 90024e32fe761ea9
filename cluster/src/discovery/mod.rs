//! Finds the addresses of the other nodes.

mod config;
#[cfg(feature = "dns")]
mod dns;
#[cfg(feature = "kubernetes")]
mod pods;
mod poller;
mod source;

pub(crate) use config::DiscoveryConfig;
pub(crate) use poller::Discovery;
