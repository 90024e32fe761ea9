//! Keyed actors (virtual actors): one per key, activated on demand and passivated when idle.

mod activity;
mod eviction;
mod handle;
mod spawn;
mod supervisor;

pub use handle::{KeyedActorError, KeyedActors};
#[cfg(feature = "remote")]
pub(crate) use handle::{check_key, escape, unescape_key};
pub use spawn::SpawnKeyedActors;
