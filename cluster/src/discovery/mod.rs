//! Finds the addresses of the other nodes.

#[cfg(feature = "dns")]
mod dns;
#[cfg(feature = "kubernetes")]
mod pods;
mod poller;
mod source;

pub(crate) use poller::Discovery;
