//! The pages of `docs/cluster`.

#[doc = include_str!("../../docs/cluster/backup.md")]
mod backup {}

#[doc = include_str!("../../docs/cluster/cache.md")]
mod cache {}

#[doc = include_str!("../../docs/cluster/crdt.md")]
mod crdt {}

#[doc = include_str!("../../docs/cluster/election.md")]
mod election {}

#[doc = include_str!("../../docs/cluster/guide.md")]
mod guide {}

#[doc = include_str!("../../docs/cluster/logs.md")]
mod logs {}

#[doc = include_str!("../../docs/cluster/membership.md")]
mod membership {}

#[doc = include_str!("../../docs/cluster/paxos.md")]
mod paxos {}

#[doc = include_str!("../../docs/cluster/pbft.md")]
mod pbft {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/cluster/postgres.md")]
mod postgres {}

#[doc = include_str!("../../docs/cluster/rate_limit.md")]
mod rate_limit {}

#[doc = include_str!("../../docs/cluster/sharding.md")]
mod sharding {}

#[doc = include_str!("../../docs/cluster/simulation.md")]
mod simulation {}

#[doc = include_str!("../../docs/cluster/two_phase.md")]
mod two_phase {}
