//! Tests of the public API of `greenroom-cluster`.

mod backup;
mod bootstrap;
mod cache;
mod components;
mod config;
mod consistency;
mod data_dir;
mod deadlines;
mod failover;
mod health;
mod isolation;
mod metrics;
mod orders;
mod overload;
mod paxos;
mod pbft;
mod rate_limiter;
mod replicator;
mod sagas;
mod scaling;
mod seeds;
mod shop;
mod simulation;
mod spiffe;
mod timers;
mod transactions;
