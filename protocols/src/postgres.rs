//! Connections to PostgreSQL for journals, entities and two-phase commit (feature `postgres`).
//!
#![doc = include_str!("../docs/postgres.md")]

pub use crate::durable::store::databases::{Database, Databases};
pub use crate::durable::store::shard_move::{MoveStep, move_shards};
pub use crate::postgres_client::{
    InvalidShardRange, Pool, Postgres, PostgresError, ShardRange, Transaction,
};
