//! The mechanisms that the protocol hosts share: running a state machine, reaching peers, retrying,
//! and limiting repeated warnings.
//!
//! The module is public for `greenroom-cluster` only.

mod driver;
mod peer_group;
mod retry;

pub use driver::{Driver, DriverMsg, Host, QueryFn};
pub use greenroom::remote::WarningLimiter;
pub(crate) use peer_group::{MemberChange, PeerGroup, member_names};
pub use retry::Retry;
