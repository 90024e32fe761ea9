//! The README, and the pages that are in no group.

#[doc = include_str!("../../README.md")]
mod readme {}

#[doc = include_str!("../../docs/capacity.md")]
mod capacity {}

#[doc = include_str!("../../docs/machines.md")]
mod machines {}

#[doc = include_str!("../../docs/metrics.md")]
mod metrics {}

#[doc = include_str!("../../docs/releases.md")]
mod releases {}

#[doc = include_str!("../../docs/security.md")]
mod security {}

#[doc = include_str!("../../docs/serialization.md")]
mod serialization {}

#[doc = include_str!("../../docs/simulator.md")]
mod simulator {}
