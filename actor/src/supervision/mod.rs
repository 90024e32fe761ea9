//! Supervision strategies, and a pure function that maps a failure and the restart history to a
//! directive.
//!
//! This module does not use tasks, mailboxes or clocks. The runtime executes its decisions.

mod decide;
mod history;
mod strategy;

pub use decide::{Directive, decide};
pub(crate) use decide::{InstanceHealth, decide_for};
pub use greenroom_resilience::backoff::{Backoff, Jitter};
pub use history::RestartHistory;
pub(crate) use strategy::{Intensity, RestartSettings};
pub use strategy::{OnFailure, RestartType, Scope, Strategy};
