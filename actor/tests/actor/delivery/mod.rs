//! The outcome of each message when its actor fails, stops or is killed. The tests cover every cell
//! of the documented delivery table.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod contention;
mod deadline;
mod drop_panics;
mod during_backoff;
mod failure;
mod overflow;
mod policy_panics;
mod resume;
mod scenario;
mod sibling_restart;
mod termination;
