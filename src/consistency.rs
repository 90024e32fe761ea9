//! Reads of replicated logs at four consistency levels, with session tokens.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::consistency::{
    Consistency, ConsistencyError, ConsistentLog, LogSet, SessionToken, Tracked, TrackedCommand,
    TrackedResponse, guide,
};
