//! The side of the caller, on any node: calls, subscriptions, histories, parked messages, repairs.

pub(super) mod calls;
pub(super) mod history;
mod interception;
pub(super) mod parked;
pub(super) mod repair;
pub(super) mod stored_work;
pub(super) mod subscription;
pub(super) mod tasks;
