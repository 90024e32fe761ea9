//! Durable entities on a cluster.

mod commands;
#[cfg(feature = "long")]
mod compatibility;
mod delivery;
mod exactly_once;
mod history;
mod inbox;
mod inbox_restores;
#[cfg(feature = "long")]
mod lease_lapses;
mod projection_guards;
mod projection_law;
mod projections;
mod resharding;
#[cfg(feature = "long")]
mod retries;
mod revisions;
mod state_projections;
mod subscriptions;
mod tasks;
mod timers;
