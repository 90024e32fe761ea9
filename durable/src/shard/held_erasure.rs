//! [`HeldErasure`]: why a projection keeps the events of a deleted entity from being erased.

use std::sync::Arc;
use std::time::Duration;

/// How long a stopped projection may hold up an erasure unreported. It covers the time between the
/// start of the entities and that of their projections, and a few retries of a handler.
const STOPPED_GRACE: Duration = Duration::from_secs(10);

/// The same for one that makes progress. The alert for its lag has the same threshold.
const BEHIND_GRACE: Duration = Duration::from_mins(5);

pub(crate) struct HeldErasure {
    pub(crate) projection: Arc<str>,
    pub(crate) cause: HoldCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HoldCause {
    /// The owner of the shard does not run the projection.
    Absent,
    Paused,
    Failing,
    Behind,
}

impl HoldCause {
    /// Returns how long after a deletion it is reported.
    pub(crate) const fn grace(self) -> Duration {
        match self {
            Self::Absent | Self::Paused | Self::Failing => STOPPED_GRACE,
            Self::Behind => BEHIND_GRACE,
        }
    }

    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Absent => "this node does not run it",
            Self::Paused => "it is paused",
            Self::Failing => "it is failing",
            Self::Behind => "it is behind",
        }
    }
}

impl HeldErasure {
    pub(crate) fn remedy(&self, entity_type: &str) -> String {
        let name = &self.projection;
        match self.cause {
            HoldCause::Absent => format!(
                "start it on each node, or run `greenroom projections remove {entity_type} {name}`"
            ),
            HoldCause::Paused => format!(
                "finish its rebuild, or run `greenroom projections resume {entity_type} {name}`"
            ),
            HoldCause::Failing => {
                "repair the error that `greenroom projections list` shows".to_owned()
            }
            HoldCause::Behind => {
                "wait, make its handler faster, or raise `Projection::concurrency`".to_owned()
            }
        }
    }
}
