//! Tests of the public API of `greenroom-cluster`.

#![expect(
    clippy::needless_pass_by_value,
    reason = "the lint exempts `Fn` closures, but not the `AsyncFn` ones that tests pass"
)]

mod components;
mod entities;
mod entry_points;
mod ledger;
mod load;
mod nodes;
mod operations;
mod orders;
mod recipes;
mod releases;
mod sagas;
mod sharding;
mod shop;
mod simulator;
