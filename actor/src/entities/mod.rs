//! Entities (virtual actors): one actor per key, activated on demand and passivated when idle.

mod handle;
mod spawn;
mod supervisor;

pub use handle::{Entities, EntityError};
pub use spawn::SpawnEntities;
