//! Deadline propagation: makes the caller's deadline available to all code that a future runs.
//!
//! A [`Deadline`] is the instant after which the caller no longer needs a response. The code that
//! accepts a request sets it with [`Deadline::scope`], and code inside the scope reads it with
//! [`Deadline::current`]. A nested scope can only make the deadline earlier. Spawned tasks do not
//! inherit it, and [`none`] runs a future without it.
//!
//! A deadline does not cancel anything by itself. The code that waits has to enforce it, as a
//! [pipeline](crate::Pipeline) does.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_resilience::Deadline;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let deadline = Deadline::after(Duration::from_secs(2));
//! let inherited = deadline.scope(async { Deadline::current() }).await;
//! assert_eq!(inherited, Some(deadline));
//! # }
//! ```
//!
//! The guide is `docs/resilience/timeout.md#deadline-propagation` in the repository.

#[expect(clippy::module_inception, reason = "named after its main type")]
mod deadline;
mod scope;

pub use deadline::Deadline;
pub(crate) use deadline::FAR_FUTURE;
pub(crate) use scope::ScopeGuard;
pub use scope::{Scoped, none};

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
