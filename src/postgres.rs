//! Connections to PostgreSQL for journals, entities and two-phase commit (feature `postgres`).
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::postgres::{Postgres, PostgresError, guide};
