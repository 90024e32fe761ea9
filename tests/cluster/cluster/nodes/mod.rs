//! How nodes are configured, form a cluster, report on it and recover it.

mod backup;
mod bootstrap;
mod config;
mod data_dir;
mod erasure;
#[cfg(feature = "long")]
mod growth;
mod health;
#[cfg(feature = "long")]
mod idle;
mod metrics;
mod recovery;
#[cfg(feature = "long")]
mod scaling;
#[cfg(unix)]
mod secret;
mod seeds;
mod spiffe;
mod systems;
mod tasks;
mod variables;
mod voters;
