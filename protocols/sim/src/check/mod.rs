//! What has to hold of a run, as functions over what was recorded of it.
//!
//! Each returns a [`Violation`] that says what contradicts what, and no more: `unwrap()` it in a
//! scenario.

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
