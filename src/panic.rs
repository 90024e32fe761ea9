//! Turns panics in user code into failures, optionally with their source locations.
//!
//! The runtime catches a panic in an actor, and treats it as a [`Failure`](crate::Failure).
//! [`catch_panic`] does the same for any closure. Call [`install_hook`] in `main` to add the source
//! location to such failures.
//!
//! # Examples
//!
//! ```
//! greenroom::panic::install_hook();
//!
//! let result = greenroom::panic::catch_panic(|| panic!("no seats"));
//! assert!(result.is_err());
//! ```
//!
//! The guide is `docs/actors/observing.md` in the repository.

#[doc(inline)]
pub use greenroom_actor::panic::{catch_panic, install_hook};
