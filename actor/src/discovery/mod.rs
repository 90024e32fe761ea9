//! Actor discovery: the receptionist, groups, publish/subscribe topics, and lookup by path.

mod fan_out;
pub(crate) mod group;
pub(crate) mod journal;
mod lookup;
#[cfg(feature = "remote")]
pub(crate) mod outbox;
mod receptionist;
pub(crate) mod roster;
pub(crate) mod service;
pub(crate) mod topic;

#[cfg(feature = "remote")]
pub(crate) use fan_out::is_sharded;
pub use fan_out::{PublishReport, SlowSubscriber};
pub use group::{Group, GroupError, GroupEvent};
pub use lookup::LookupError;
pub use receptionist::{Listing, ListingReader, Receptionist, ServiceKey};
pub use topic::{Topic, TopicError};
