//! Entities (virtual actors): one actor per key, activated on demand and passivated when idle.

mod eviction;
mod handle;
mod spawn;
mod supervisor;

pub use handle::{Entities, EntityError};
#[cfg(feature = "remote")]
pub(crate) use handle::{check_key, escape, unescape_key};
pub use spawn::SpawnEntities;
