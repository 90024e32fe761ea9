//! Logs that several nodes keep alike, and what stands on them.
//!
#![doc = include_str!("../../docs/log.md")]

mod application;
mod builder;
mod clients;
mod embedded;
mod errors;
mod founding;
mod handle;
mod joining;
mod journal;
mod keeping;
mod key_value;
mod leadership;
mod leading;
mod letter;
#[cfg(feature = "openraft")]
pub mod openraft;
mod peers;
mod port;
mod proposing;
mod reading;
mod replacement;
mod replica;
mod sessions;
mod ways;

pub use application::Application;
pub use builder::LogBuilder;
pub use embedded::{Embedded, Status};
pub use errors::{OpenError, ProposeError};
#[doc(inline)]
pub use greenroom_machine::NodeName;
#[doc(inline)]
pub use greenroom_protocols_core::raft::{
    Configuration, Duty, Event, InvalidConfiguration, LogId, ReplicaId, Settings,
};
pub use handle::Log;
pub use key_value::{Access, Conflict, KeyValue, Versioned};
pub use leadership::{Leadership, Lease};
pub(crate) use leading::Only;
pub use port::{Leader, Look, ReplicatedLog};
pub use sessions::{Answered, Numbered, Session, Sessions};
pub use ways::Neighbours;
