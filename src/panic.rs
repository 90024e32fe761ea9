//! Turns panics in user code into failures, optionally with their source locations.

#[doc(inline)]
pub use greenroom_actor::panic::{catch_panic, install_hook};
