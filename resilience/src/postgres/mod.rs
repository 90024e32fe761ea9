//! Error classification and retried transactions for PostgreSQL (features `tokio-postgres`,
//! `deadpool-postgres` and `sqlx`).
//!
//! [`Pipeline::transaction`](crate::Pipeline::transaction) returns a [`TransactionBuilder`], which
//! runs a transaction and retries it as a whole whenever that cannot commit it twice. [`classify`]
//! classifies the result of a single statement by its SQLSTATE.
//!
//! # Examples
//!
//! ```
//! # #[cfg(feature = "sqlx")]
//! # mod example {
//! use greenroom_resilience::pipeline::{CallError, Pipeline};
//! use greenroom_resilience::postgres::IsolationLevel;
//! use greenroom_resilience::reexports::sqlx::{self, PgPool};
//!
//! async fn restock(db: &Pipeline, pool: &PgPool) -> Result<(), CallError<sqlx::Error>> {
//!     // After a serialization failure, a pipeline that retries runs the closure again.
//!     db.transaction(IsolationLevel::Serializable)
//!         .run_sqlx(pool, async |tx| {
//!             sqlx::query("UPDATE stock SET quantity = quantity + 1").execute(tx).await?;
//!             Ok(())
//!         })
//!         .await
//! }
//! # }
//! ```
//!
//! The guide is `docs/resilience/sql.md` in the repository.

mod attempt;
#[cfg(feature = "deadpool-postgres")]
mod cancel;
mod classifier;
#[cfg(feature = "deadpool-postgres")]
mod deadpool_transaction;
mod error_chain;
mod open_transaction;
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
