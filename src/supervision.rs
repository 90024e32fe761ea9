//! Supervision strategies, and the pure function that applies one to a failure.
//!
//! As in Erlang/OTP, the parent of an actor handles its failures. The parent's [`Strategy`] chooses
//! an action ([`OnFailure`]), selects the children that restart together ([`Scope`]), and limits
//! how often they restart. A child's [`RestartType`] determines whether it is restarted at all.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom::System;
//! use greenroom::supervision::Strategy;
//!
//! // Restart each top-level actor up to 10 times per minute. Its next failure is a fatal error.
//! let strategy = Strategy::one_for_one().intensity(10, Duration::from_secs(60));
//! let system = System::builder("shop").supervision(strategy).build();
//! ```
//!
//! The guide is `docs/actors/supervision.md` in the repository.

#[doc(inline)]
pub use greenroom_actor::supervision::{
    Backoff, Directive, Jitter, OnFailure, RestartHistory, RestartType, Scope, Strategy, decide,
};
