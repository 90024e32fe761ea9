//! Runs [sagas](crate::saga) on the shards, writes and timers of an entity type.
//!
//! # Design
//!
//! The sagas of one name are divided into 16 partitions, each of which is a task on the owner of
//! its shard. A saga is not an entity of its own, because the sagas of a partition share the
//! numbering by which receivers prune their idempotency tables, and each numbering has an entry in
//! each table.
//!
//! A saga is in memory while one of its steps can be repeated. Once it only waits, all that remains
//! of it is its log and one timer in the queue of the shard.

mod active;
mod client;
mod host;
mod partition;
mod requests;
mod stored;
mod wire;

pub(crate) use client::SagaClient;
use greenroom::codec::CodecError;
use greenroom_protocols_core::sharding::shard_of;
pub(super) use host::SagaHost;
pub(super) use wire::SagaRequest;
pub(crate) use wire::{Action, Answer, SagaResult};

/// The number of partitions. It is part of the stored format.
pub(crate) const PARTITIONS: u8 = 16;

pub(crate) fn partition_of(id: &str) -> u8 {
    shard_of(id, PARTITIONS.into()) as u8
}

/// Returns the key of the entity that stands for `partition`.
const fn key_of(partition: u8) -> &'static str {
    const KEYS: [&str; PARTITIONS as usize] = [
        "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15",
    ];
    KEYS[partition as usize]
}

/// Returns the shard in which the saga `id` runs and is stored.
pub(super) fn shard_of_saga(id: &str, shard_count: u32) -> u32 {
    shard_of(key_of(partition_of(id)), shard_count)
}

/// Checks the `id` of a saga, which is part of keys in the store.
pub(crate) fn check_id(id: &str) -> Result<(), CodecError> {
    check_size("the ID of a saga", id.len(), 1_024)
}

pub(super) fn sagas_not_started(name: &str) -> String {
    format!(
        "this node has not started the sagas {name:?}; start them on each node that hosts the \
         entity, or correct their name"
    )
}

pub(crate) fn check_size(what: &str, size: usize, limit: usize) -> Result<(), CodecError> {
    if (1..=limit).contains(&size) {
        return Ok(());
    }
    Err(CodecError::new(format!(
        "{what} must have 1 to {limit} bytes, but has {size}; store large data elsewhere and pass \
         a reference"
    )))
}

/// Returns the most bytes of an input, a signal or a result. A commit can hold two of them.
pub(super) const fn max_value_size(max_write_size: usize) -> usize {
    max_write_size / 16 * 7
}
