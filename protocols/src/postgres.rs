//! Connections to PostgreSQL for journals, entities and two-phase commit (feature `postgres`).

pub use crate::durable::store::databases::{Database, Databases};
pub use crate::durable::store::shard_move::{MoveStep, move_shards};
pub use crate::postgres_client::{
    Postgres, PostgresError, PostgresPool, PostgresTransaction, ShardRange,
};

/// The guide to this module.
///
#[doc = include_str!("../../docs/protocols/postgres.md")]
pub mod guide {}
