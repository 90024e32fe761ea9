//! Error classification and retried transactions for PostgreSQL (features `tokio-postgres`,
//! `deadpool-postgres` and `sqlx`).
//!
#![doc = include_str!("../../../docs/resilience/postgres.md")]

mod attempt;
#[cfg(feature = "deadpool-postgres")]
mod cancel;
mod classifier;
#[cfg(feature = "deadpool-postgres")]
mod deadpool_transaction;
mod error_chain;
mod sqlstate;
#[cfg(feature = "sqlx")]
mod sqlx_transaction;
#[cfg(feature = "tokio-postgres")]
mod tokio_postgres_transaction;
mod transaction;
mod transaction_body;

pub use classifier::classify;
pub use error_chain::AsError;
pub use transaction::{IsolationLevel, TransactionBuilder};
pub use transaction_body::TransactionBody;
