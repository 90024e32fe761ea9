//! Checkers that verify properties of the history recorded during a run.
//!
//! On failure, a checker returns a [`Violation`] that describes only the conflicting events. Call
//! `unwrap()` on the result in a scenario.

mod atomic_commit;
mod converged;
mod effects;
mod history;
mod linearizable;
mod register;
mod violation;

pub use atomic_commit::{CommitEvent, check_commit_safety, check_commit_termination};
pub use converged::converged;
pub use effects::{Outcome, exactly_once};
pub use history::{CallId, History, Model};
pub use linearizable::linearizable;
pub use register::{KeyValue, Register, RegisterOp, RegisterRet};
pub use violation::Violation;
