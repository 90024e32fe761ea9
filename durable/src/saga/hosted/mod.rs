//! Runs [sagas](crate::saga) on the shards, writes and timers of an entity type.
//!
//! # Design
//!
//! The sagas of one name are divided into 16 buckets, each of which is a task on the owner of
//! its shard. A saga is not an entity of its own, because the sagas of a bucket share the
//! numbering by which receivers prune their idempotency tables, and each numbering has an entry in
//! each table.
//!
//! A saga is in memory while one of its steps can be repeated. Once it only waits, all that remains
//! of it is its log and one timer in the queue of the shard.

mod active;
mod bucket;
mod catalog;
mod client;
mod events;
mod handlers;
mod host;
mod queries;
mod reports;
mod store;
mod stored;
mod traces;
mod unfinished;
mod wire;
mod worker;

#[cfg(test)]
mod golden_tests;

pub(super) use client::SagaClient;
pub(super) use host::SagaHost;
pub(crate) use unfinished::{visit_awaited_sagas, visit_sagas};
pub(super) use wire::{Action, Answer, SagaResult};
