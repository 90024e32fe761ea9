//! Items for the other Greenroom crates and their tests. They can change in any release.

#[cfg(feature = "tonic")]
pub use crate::grpc::timeout_header::{InvalidTimeout, parse_timeout};
pub use crate::rate_limit::leased::LeaseUsage;
pub use crate::retry::budget::RetryBudget;
pub use crate::retry::decision::{Decision, FailedAttempt};
pub use crate::shed::codel::Codel;
pub use crate::sqlstate::is_transient as is_transient_sqlstate;
pub use crate::warning_limiter::WarningLimiter;

/// The limits on configuration text.
#[cfg(feature = "parsing")]
pub mod parsing {
    pub use crate::parsing::{
        MAX_NESTING, SAVE_AS_UTF8, duration, duration_ambiguity, excessive_nesting,
        explain_syntax_error, rename_types, without_bom,
    };
}
