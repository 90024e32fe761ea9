//! The side of the caller, on any node: calls, subscriptions, histories, parked messages, repairs.
//!
//! This folder owns the open calls of this process, and the polls that its subscribers share.

pub(super) mod calls;
pub(super) mod history;
pub(super) mod interception;
pub(super) mod parked;
pub(super) mod polls;
pub(super) mod repair;
pub(super) mod session;
pub(super) mod stored_work;
pub(super) mod subscription;
pub(super) mod tasks;
