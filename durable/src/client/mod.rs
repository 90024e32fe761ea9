//! The side of the caller, on any node: calls, subscriptions, histories, parked messages, repairs.

pub(crate) mod calls;
pub(crate) mod history;
mod interception;
pub(crate) mod parked;
pub(crate) mod repair;
pub(crate) mod stored_work;
pub(crate) mod stranded_timers;
pub(crate) mod subscription;
pub(crate) mod tasks;
