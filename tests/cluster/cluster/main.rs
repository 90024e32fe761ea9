//! Tests of the public API of `greenroom-cluster`.

#![expect(
    clippy::needless_pass_by_value,
    reason = "the lint exempts `Fn` closures, but not the `AsyncFn` ones that tests pass"
)]
#![cfg_attr(
    not(feature = "long"),
    allow(dead_code, reason = "only long tests use some of the shared code")
)]

mod components;
mod entities;
mod entry_points;
mod ledger;
#[cfg(feature = "long")]
mod load;
mod nodes;
#[cfg(feature = "long")]
mod operations;
mod orders;
mod program;
#[cfg(feature = "long")]
mod recipes;
mod releases;
mod sagas;
mod sharding;
mod shop;
mod simulator;
mod size_limits;
