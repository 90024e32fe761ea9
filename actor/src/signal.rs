//! Lifecycle signals and stop reasons.

use std::fmt;
use std::sync::Arc;

use crate::failure::Failure;
use crate::id::{ActorId, ActorPath};

/// The reason an actor terminated.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum StopReason {
    /// The actor was stopped on request, after handling the messages queued before the request.
    ///
    /// `stopped` also receives this reason when an instance is stopped for a restart caused by a
    /// sibling.
    Stopped,
    /// The actor stopped itself, with [`stop`](crate::Context::stop) or
    /// [`drain`](crate::Context::drain).
    Finished,
    /// The actor was killed, or a handler outlasted its stop grace period. The handler was
    /// canceled.
    Killed,
    /// The actor failed and was not restarted, or did not finish its work within its stop grace
    /// period. Its queued messages became dead letters.
    ///
    /// For a system, this means that it had a [fatal error](crate::System::fail).
    Failed(Failure),
    /// The actor could not be killed because its handler does not yield, so the runtime abandoned
    /// it.
    Abandoned,
    /// The actor's node was lost, so the actor's state is unknown.
    NodeLost,
    /// The actor stopped itself with [`stop_with`](crate::Context::stop_with), for this reason.
    // A `String` would enlarge every reason, and be copied for each watcher.
    FinishedWith(Arc<String>),
    /// The instance stops because its shard is moving, and its state goes to the next one. Only the
    /// stop hooks of a sharded actor with a `#[handoff]` hook receive this reason.
    Moved,
}

impl StopReason {
    /// Returns the failure that terminated the actor, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Stopped
            | Self::Finished
            | Self::FinishedWith(_)
            | Self::Killed
            | Self::Abandoned
            | Self::NodeLost
            | Self::Moved => None,
        }
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => f.write_str("stopped"),
            Self::Finished => f.write_str("finished"),
            Self::FinishedWith(reason) => write!(f, "finished: {reason}"),
            Self::Killed => f.write_str("killed"),
            Self::Failed(failure) => write!(f, "failed: {failure:#}"),
            Self::Abandoned => f.write_str("abandoned: its handler does not yield"),
            Self::NodeLost => f.write_str("its node was lost"),
            Self::Moved => f.write_str("moved with its shard"),
        }
    }
}

/// A notification that a watched actor has terminated.
///
/// Delivered exactly once per watch, and after every message that the actor enqueued in the
/// watcher's mailbox.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[doc(alias = "DOWN")]
pub struct Terminated {
    /// The id of the terminated actor.
    pub id: ActorId,
    /// The path of the terminated actor.
    pub path: ActorPath,
    /// The reason the actor terminated.
    pub reason: StopReason,
}

/// A lifecycle event, delivered to [`Actor::signal`] between messages.
///
/// [`Actor::signal`]: crate::Actor::signal
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Signal {
    /// An actor watched with [`Context::watch`](crate::Context::watch) has terminated.
    Terminated(Terminated),
    /// A child failed and is being restarted. The signal is sent when the restart is decided, so
    /// the child may still be in backoff.
    ChildRestarted {
        /// The child's path.
        path: ActorPath,
        /// The child's most recent failure.
        failure: Failure,
        /// The number of restarts since the previous `ChildRestarted` signal for this child.
        count: u32,
    },
    /// A child has terminated and will not be restarted. The signal follows all the messages that
    /// the child sent to its parent. A parent that is stopping is not told of the children that it
    /// stops.
    ChildStopped {
        /// The child's path.
        path: ActorPath,
        /// The reason the actor terminated.
        reason: StopReason,
    },
    /// A watched sharded actor with a `#[handoff]` hook has lost its state: its node crashed, its
    /// state did not survive a move, or its instance failed or was killed. The reference and the
    /// watch stay valid, and the next message reaches a new instance.
    ///
    /// After a crash, nobody knows which actors had a state, so the watchers of all its shards are
    /// told. The signal is not ordered with the messages of the new instance.
    #[non_exhaustive]
    StateLost {
        /// The ID of the watched reference.
        id: ActorId,
        /// The actor's path.
        path: ActorPath,
    },
}
