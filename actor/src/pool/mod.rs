//! Pools: groups of identical worker actors behind one handle, with configurable routing.

mod autoscale;
mod handle;
mod queue_intake;
mod reference;
mod routed_intake;
mod routing;
mod shared;
mod spawn;
mod supervisor;
mod worker_availability;

pub use autoscale::Autoscale;
pub use handle::{BroadcastReport, Pool};
pub use routing::Routing;
pub(crate) use spawn::spawn_child_pool;
pub use spawn::{PoolError, SpawnPool};
