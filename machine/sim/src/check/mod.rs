//! Checkers that verify properties of the history recorded during a run.
//!
//! On failure, a checker returns a [`Violation`] that describes only the conflicting events. Call
//! `unwrap()` on the result in a scenario.

mod atomic_commit;
mod causal;
mod converged;
mod exactly_once;
mod history;
mod linearizable;
mod models;
mod violation;

pub use atomic_commit::{CommitEvent, check_commit_safety, check_commit_termination};
pub use causal::{causal, monotonic_reads, read_your_writes};
pub use converged::converged;
pub use exactly_once::{Outcome, exactly_once};
pub use history::{CallId, History, Model};
pub use linearizable::{linearizable, sequential};
pub use models::{KeyValue, Register, RegisterOp, RegisterRet};
pub use violation::Violation;
