//! The README, and the pages about clusters.

#[doc = include_str!("../../README.md")]
mod readme {}

#[doc = include_str!("../../docs/crate.md")]
mod overview {}

#[doc = include_str!("../../docs/metrics.md")]
mod metrics {}

#[doc = include_str!("../../docs/releases.md")]
mod releases {}

#[doc = include_str!("../../docs/security.md")]
mod security {}

#[doc = include_str!("../../docs/cluster/backup.md")]
mod cluster_backup {}

#[doc = include_str!("../../docs/cluster/election.md")]
mod cluster_election {}

#[doc = include_str!("../../docs/cluster/guide.md")]
mod cluster_guide {}

#[doc = include_str!("../../docs/cluster/simulation.md")]
mod cluster_simulation {}

#[doc = include_str!("../../docs/internals/paxos.md")]
mod internals_paxos {}

#[doc = include_str!("../../docs/internals/raft.md")]
mod internals_raft {}

#[doc = include_str!("../../docs/protocols/cache.md")]
mod protocols_cache {}

#[doc = include_str!("../../docs/protocols/consistency.md")]
mod protocols_consistency {}

#[doc = include_str!("../../docs/protocols/crdt.md")]
mod protocols_crdt {}

#[doc = include_str!("../../docs/protocols/durable.md")]
mod protocols_durable {}

#[doc = include_str!("../../docs/protocols/events.md")]
mod protocols_events {}

#[doc = include_str!("../../docs/protocols/journal.md")]
mod protocols_journal {}

#[doc = include_str!("../../docs/protocols/lock.md")]
mod protocols_lock {}

#[doc = include_str!("../../docs/protocols/membership.md")]
mod protocols_membership {}

#[doc = include_str!("../../docs/protocols/overload.md")]
mod protocols_overload {}

#[doc = include_str!("../../docs/protocols/paxos.md")]
mod protocols_paxos {}

#[doc = include_str!("../../docs/protocols/pbft.md")]
mod protocols_pbft {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/protocols/postgres.md")]
mod protocols_postgres {}

#[doc = include_str!("../../docs/protocols/projections.md")]
mod protocols_projections {}

#[doc = include_str!("../../docs/protocols/rate_limit.md")]
mod protocols_rate_limit {}

#[doc = include_str!("../../docs/protocols/replicated_log.md")]
mod protocols_replicated_log {}

#[doc = include_str!("../../docs/protocols/saga.md")]
mod protocols_saga {}

#[doc = include_str!("../../docs/protocols/sharding.md")]
mod protocols_sharding {}

#[doc = include_str!("../../docs/protocols/simulator.md")]
mod protocols_simulator {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/protocols/sqlx.md")]
mod protocols_sqlx {}

#[doc = include_str!("../../docs/protocols/tasks.md")]
mod protocols_tasks {}

// The example in the API reference of `#[entity]`, whose crate cannot depend on `greenroom`.
#[doc = include_str!("../../actor/macros/src/entity_example.md")]
mod entity_attribute {}

#[doc = include_str!("../../docs/protocols/two_phase.md")]
mod protocols_two_phase {}
