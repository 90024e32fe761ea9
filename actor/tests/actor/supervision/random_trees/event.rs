//! What the actors of a random tree report to the model.

use std::time::Duration;

use greenroom::supervision::OnFailure;

/// The number of an actor, in spawn order. The root is 0.
pub(super) type Id = usize;

/// An event at one actor.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// The actor is being spawned for the tree node `node`.
    Spawning { parent: Option<Id>, node: usize },
    /// The parent's `spawn` returned an error.
    SpawnFailed,
    /// The factory was called.
    Created,
    /// The factory panicked.
    FactoryFailed,
    /// `started` succeeded.
    Started,
    /// A hook other than `stopped` failed.
    Failed { is_panic: bool },
    /// A handler that hung was dropped after this time.
    Interrupted(Duration),
    /// The test told the actor to restart, while all actors were waiting.
    ToldToRestart,
    /// The instance was dropped.
    Dropped,
    /// The actor's `on_failure` function chose `action` for a failure that began at `origin`.
    Decided { origin: Id, action: OnFailure },
    /// The actor began to watch this one.
    Watched(Id),
    /// The actor was told that this one has terminated.
    Notified(Id),
}
