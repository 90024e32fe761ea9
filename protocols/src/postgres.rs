//! Connections to PostgreSQL for journals, entities and two-phase commit (feature `postgres`).
//!
//! `greenroom::postgres` re-exports the stable items, and has an overview and an example. The guide
//! is `docs/cluster/postgres.md` in the repository.

pub use crate::postgres_client::{
    Postgres, PostgresError, PostgresPool, PostgresTransaction, ShardRange,
};
