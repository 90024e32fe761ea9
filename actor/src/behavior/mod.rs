//! The [`Actor`] trait and the [`Context`] that is passed to its hooks.
//!
//! The context owns the actor's stash, timers, tasks and attached streams. All of them are bounded,
//! and none outlives the actor.

mod actor;
mod after_queued;
mod blocking_actor;
mod context;
mod idle_timeout;
mod merged_streams;
mod schedule;
mod stash;
#[cfg(feature = "remote")]
mod state_transfer;
mod streams;
mod tasks;
mod timers;
mod watches;

pub use actor::Actor;
pub(crate) use actor::{has_started_hook, hooks_of};
pub use blocking_actor::{BlockingActor, ThreadBound};
pub use context::{AdapterError, Context};
pub(crate) use context::{Passivation, SelfStop};
pub use schedule::TimerError;
pub use stash::StashFull;
#[cfg(feature = "remote")]
pub use state_transfer::StateTransfer;
pub use streams::StreamEvent;
pub(crate) use tasks::Tasks;
pub use tasks::TooManyTasks;
