//! How nodes are configured, form a cluster, report on it and recover it.

mod backup;
mod bootstrap;
mod config;
mod data_dir;
mod growth;
mod health;
mod idle;
mod metrics;
mod recovery;
mod scaling;
mod seeds;
mod spiffe;
mod tasks;
mod voters;
