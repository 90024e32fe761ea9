//! Reads of replicated logs at four consistency levels, with session tokens.
//!
//! `greenroom::consistency` re-exports the stable items, and has an overview and an example. The
//! guide is `docs/cluster/logs.md#consistency-levels` in the repository.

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
