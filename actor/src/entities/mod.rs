//! Entities: an actor for each key, in memory while it is used.

mod handle;
mod spawn;
mod supervisor;

pub use handle::{Entities, EntityError};
pub use spawn::SpawnEntities;
