//! Reads of replicated logs at four consistency levels, with session tokens.

mod error;
mod frontier;
mod handle;
mod log_set;
mod token;
mod tracked;

pub use error::ConsistencyError;
pub use handle::{Consistency, ConsistentLog};
pub use log_set::LogSet;
pub use token::SessionToken;
pub use tracked::{Tracked, TrackedCommand, TrackedResponse};

/// The guide to this module.
///
#[doc = include_str!("../../../docs/protocols/consistency.md")]
pub mod guide {}
