//! Runs actors: spawning, the instance lifecycle and the message loop.
//!
//! This is the only module that creates actor tasks. An actor's task creates its successive
//! instances and feeds them messages from the actor's cell.

mod dedicated_thread;
mod erased_actor;
mod factory;
mod internal_actors;
mod interrupt;
mod message_loop;
mod moves;
mod pool_worker;
#[cfg(test)]
mod size_tests;
mod spawn;
mod stop;
mod task;
#[cfg(feature = "testkit")]
mod unsupervised;

pub use factory::{AsyncFactory, Factory, ReusableFactory, ValueFactory};
pub(crate) use factory::{Instance, InstanceFn};
pub(crate) use spawn::{CELL_REFS_HELD_BY_TASK, create_root, spawn_child, spawn_value_child};
pub use spawn::{Spawn, SpawnError};
#[cfg(feature = "testkit")]
pub(crate) use unsupervised::Unsupervised;
