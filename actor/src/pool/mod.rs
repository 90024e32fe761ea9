//! Pools: several like actors behind one handle, with a choice of who gets which message.

mod autoscale;
mod handle;
mod routing;
mod spawn;
mod supervisor;
mod wait_queue;

pub use autoscale::{Autoscale, AutoscaleError};
pub use handle::{BroadcastReport, Pool};
pub use routing::Routing;
pub(crate) use spawn::spawn_child_pool;
pub use spawn::{PoolError, SpawnPool};
