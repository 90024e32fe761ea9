//! A rate limit that the nodes of a cluster share, by leasing permits in batches.
//!
//! Each of `n` nodes replenishes `1/n` of the limit, and holds a batch of permits for its own
//! calls. It sends the permits that it does not need to a coordinator, which pools them and grants
//! them to the nodes that need more. The `rate_limit` module of `greenroom-protocols` runs
//! [`RateLimitNode`] as an actor, and states the guarantees.
//!
//! # Design
//!
//! The coordinator only moves permits, and never creates them. It therefore needs no election,
//! fencing or durable state: several coordinators at once, a crash or a lost message can waste
//! permits, but cannot add any. The transport must deliver each message at most once.
//!
//! The alternative is to divide the *rate* by demand, as in Doorman and in Raghavan et al., "Cloud
//! Control with Distributed Rate Limiting" (SIGCOMM 2007). It wastes whatever a node does not use
//! of its estimated share, and at low limits the estimates rest on very few calls.

mod config;
mod message;
mod node;
mod peers;
mod pool;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use config::GlobalRateLimitConfig;
pub use message::Message;
pub use node::{Input, Output, RateLimitNode, Usage};

/// The interval at which a node renews its batch. It bounds the time to react to a change in load,
/// and costs each node one request and at most one grant.
pub const RENEW_INTERVAL: Duration = Duration::from_millis(100);

/// The time after which unrenewed permits expire, and a silent coordinator is replaced. It spans
/// two heartbeats, so that the loss of one changes nothing.
pub const LEASE_DURATION: Duration = Duration::from_secs(1);

/// The units into which a permit is divided. Nodes pool fractions, because at a low limit each
/// takes a long time to replenish a whole permit.
const UNITS_PER_PERMIT: u64 = 1_000_000;
