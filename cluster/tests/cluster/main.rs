//! Tests of the public API of `greenroom-cluster`.

#![expect(
    clippy::needless_pass_by_value,
    reason = "the lint exempts `Fn` closures, but not the `AsyncFn` ones that tests pass"
)]

mod availability;
mod backup;
mod bootstrap;
mod cache;
mod chat_room;
mod choreography;
mod compatibility;
mod components;
mod config;
mod consistency;
mod data_dir;
mod deadlines;
mod durable_commands;
mod durable_delivery;
mod durable_history;
mod durable_tasks;
mod entry_points;
mod exactly_once;
mod failover;
mod growth;
mod health;
mod idle;
mod inbox;
mod isolation;
mod leader_jobs;
mod lease_change;
mod lease_lapses;
mod leases;
mod ledger;
mod metrics;
mod operations;
mod orders;
mod overload;
mod paxos;
mod pbft;
mod projections;
mod rate_limiter;
mod recipes;
mod recovery;
mod releases;
mod replicator;
mod resharding;
mod retries;
mod routing;
mod saga_waits;
mod sagas;
mod scaling;
mod seeds;
mod sharded_errors;
mod shop;
mod simulator;
mod singletons;
mod spiffe;
mod state_projections;
mod subscriptions;
mod tasks;
mod timers;
mod transactions;
mod voters;
