//! Supervision strategies, and the pure function that applies one to a failure.
//!
//! Start with the [guide](crate::guide::supervision).

#[doc(inline)]
pub use greenroom_actor::supervision::{
    Backoff, Directive, Jitter, OnFailure, RestartHistory, RestartType, Scope, Strategy, decide,
};
