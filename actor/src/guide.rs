//! The user guide, with one page per subject, from a first actor to a fault-tolerant service.
//!
#![doc = include_str!("../../docs/actors/index.md")]

#[doc = include_str!("../../docs/actors/first_actor.md")]
pub mod first_actor {}

#[doc = include_str!("../../docs/actors/messages.md")]
pub mod messages {}

#[doc = include_str!("../../docs/actors/mailboxes.md")]
pub mod mailboxes {}

#[doc = include_str!("../../docs/actors/guarded.md")]
pub mod guarded {}

#[doc = include_str!("../../docs/actors/supervision.md")]
pub mod supervision {}

#[doc = include_str!("../../docs/actors/context.md")]
pub mod context {}

#[doc = include_str!("../../docs/actors/discovery.md")]
pub mod discovery {}

#[doc = include_str!("../../docs/actors/blocking.md")]
pub mod blocking {}

#[doc = include_str!("../../docs/actors/shutdown.md")]
pub mod shutdown {}

#[doc = include_str!("../../docs/actors/testing.md")]
pub mod testing {}

#[doc = include_str!("../../docs/actors/observing.md")]
pub mod observing {}

#[doc = include_str!("../../docs/actors/recipes.md")]
pub mod recipes {}

/// A supervised HTTP service that maps requests to asks and errors to status codes, and drains on
/// SIGTERM.
// Not a doctest: the example needs an HTTP server, which this crate does not depend on. The `tests`
// package compiles and runs it.
#[cfg_attr(not(doctest), doc = "", doc = include_str!("../../docs/actors/http_service.md"))]
pub mod http_service {}

#[doc = include_str!("../../docs/actors/coming_from.md")]
pub mod coming_from {}
