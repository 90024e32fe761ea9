//! What becomes of each message when something happens to its actor: the table, cell by cell.

#![allow(
    clippy::unwrap_used,
    reason = "a test may end where something is not as it has to be"
)]

mod contention;
mod deadline;
mod drop_panics;
mod during_backoff;
mod failure;
mod overflow;
mod policy_panics;
mod recorder;
mod resume;
mod scenario;
mod sibling_restart;
mod termination;
