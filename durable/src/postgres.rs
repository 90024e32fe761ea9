//! Entities and sagas in several PostgreSQL databases (feature `postgres`).

pub use crate::store::databases::{Database, Databases};
pub use crate::store::shard_move::{MoveStep, move_shards};
