//! Tasks: calls that an entity commits, and that run outside its mailbox. It does no I/O.
//!
//! This folder owns which tasks wait and run, when one is retried, and the permits of those with
//! limits. Its state is a [`TaskTable`](table::TaskTable) and a [`Limiter`](limiter::Limiter).
//!
//! # Design
//!
//! A task is stored in the shard of its entity, and runs on the node that has the lease on that.
//! Only the entity's actor changes its records, so the end of an attempt and a cancellation cannot
//! both win. An outcome that cannot be handled at once joins the queue of messages and timers.

pub(crate) mod commits;
pub(crate) mod limiter;
pub(crate) mod retries;
pub(crate) mod table;

#[cfg(test)]
mod tests;
