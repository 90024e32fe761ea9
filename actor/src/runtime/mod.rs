//! What makes actors run: the lifecycle and its message loop.
//!
//! The only place that spawns the tasks of actors. A life is the task that makes one instance of an
//! actor after another and feeds it from its cell.

mod erased;
mod guard;
mod hand;
mod last;
mod life;
mod live;
#[cfg(test)]
mod sizes;
mod spawn;
mod thread;
mod visit;

pub(crate) use spawn::{HELD_BY_TASK, found_root, spawn_under};
pub use spawn::{Spawn, SpawnError};
