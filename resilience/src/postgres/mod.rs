//! Error classification and retried transactions for PostgreSQL (features `tokio-postgres`,
//! `deadpool-postgres` and `sqlx`).
//!
#![doc = include_str!("../../docs/postgres.md")]

mod attempt;
mod body;
#[cfg(feature = "deadpool-postgres")]
mod cancel;
mod classifier;
#[cfg(feature = "tokio-postgres")]
mod client;
#[cfg(feature = "deadpool-postgres")]
mod deadpool;
mod error_chain;
mod sqlstate;
#[cfg(feature = "sqlx")]
mod sqlx_pool;
mod transaction;

pub use body::TransactionBody;
pub use classifier::classify;
pub use error_chain::AsError;
pub use transaction::{IsolationLevel, TransactionBuilder};
