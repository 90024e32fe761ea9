//! The mechanisms that the protocol hosts share: running a state machine, retrying, and limiting
//! repeated warnings.
//!
//! The module is public for `greenroom-cluster` only.

mod driver;
#[cfg(feature = "consensus")]
pub(crate) mod retry;

pub use driver::{Driver, DriverMsg, Host, QueryFn};
pub use greenroom_protocols_core::HealthTracker;
#[cfg(feature = "consensus")]
pub use retry::Retry;

#[cfg(feature = "consensus")]
pub use crate::descriptors::are_descriptors_exhausted;
