//! What makes actors run: the lifecycle and its message loop.
//!
//! The only place that spawns the tasks of actors. A life is the task that makes one instance of an
//! actor after another and feeds it from its cell.

mod erased;
mod interrupt;
mod message_loop;
#[cfg(test)]
mod size_tests;
mod spawn;
mod task;
mod thread;

pub(crate) use spawn::{CELL_REFS_HELD_BY_TASK, create_root, spawn_child};
pub use spawn::{Spawn, SpawnError};
