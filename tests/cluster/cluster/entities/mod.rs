//! Durable entities on a cluster.

mod commands;
mod compatibility;
mod delivery;
mod exactly_once;
mod history;
mod inbox;
mod lease_lapses;
mod projections;
mod resharding;
mod retries;
mod state_projections;
mod subscriptions;
mod tasks;
mod timers;
