//! The [`Actor`] trait and the [`Context`] that is passed to its hooks.
//!
//! The context owns the actor's stash, timers, tasks and attached streams. All of them are bounded,
//! and none outlives the actor.

mod actor;
mod blocking_actor;
mod context;
mod stash;
mod streams;
mod tasks;
mod timers;
mod watches;

pub use actor::Actor;
pub(crate) use actor::has_started_hook;
pub use blocking_actor::{BlockingActor, ThreadBound};
pub(crate) use context::SelfStop;
pub use context::{AdapterError, Context};
pub use stash::StashFull;
pub use streams::StreamEvent;
pub use tasks::TooManyTasks;
pub use timers::TimerError;
