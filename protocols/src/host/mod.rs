//! The mechanisms that the protocol hosts share: running a state machine, reaching peers, retrying,
//! and limiting repeated warnings.
//!
//! The module is public for `greenroom-cluster` only.

mod driver;
#[cfg_attr(
    not(all(feature = "cache", feature = "crdt")),
    allow(dead_code, reason = "each optional protocol uses only a part of it")
)]
mod peer_group;
mod retry;

pub use driver::{Driver, DriverMsg, Host, QueryFn};
pub use greenroom::remote::WarningLimiter;
pub use greenroom_protocols_core::HealthTracker;
#[cfg_attr(
    not(feature = "crdt"),
    allow(unused_imports, reason = "only optional protocols use these")
)]
pub(crate) use peer_group::{MemberChange, PeerGroup, member_names};
pub use retry::Retry;
pub(crate) use retry::delay_after;

pub use crate::descriptors::are_descriptors_exhausted;
