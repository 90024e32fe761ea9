//! Actor discovery: the receptionist, publish/subscribe topics, and lookup by path.

mod lookup;
mod receptionist;
mod roster;
mod topic;

pub use lookup::LookupError;
pub use receptionist::{Listing, Receptionist, ServiceKey};
pub use topic::{PublishReport, SlowSubscriber, Topic, TopicError};
