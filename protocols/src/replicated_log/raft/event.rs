//! [`RaftEvent`]: what a replica publishes about itself.

use greenroom_protocols_core::Epoch;
use greenroom_protocols_core::raft::{Event, GroupId, ReplicaId};

/// A change in the state of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RaftEvent {
    /// This replica became the leader. Attach the epoch to its actions as a fencing token, so that
    /// receivers can reject those of earlier leaders.
    BecameLeader(Epoch<GroupId>),
    /// This replica is no longer the leader, for the given reason.
    SteppedDown(String),
    /// This replica now follows the given leader.
    LeaderChanged(ReplicaId),
    /// The leadership transfer to the given replica timed out or could not be started.
    TransferFailed(ReplicaId),
    /// The given leader reported that this replica is not a member: it was removed while
    /// unreachable, or replaced by another replica. It stays idle until it is added again.
    Removed(ReplicaId),
    /// The given leader's snapshot is corrupt. The replica requests it again.
    CorruptSnapshot(ReplicaId),
    /// The replica stopped after the given fatal error.
    Halted(String),
}

impl RaftEvent {
    /// Converts an event of the state machine, or returns `None` if it is not published.
    pub(crate) fn from_machine(event: Event) -> Option<Self> {
        Some(match event {
            Event::LeaseExtended(_) => return None,
            Event::BecameLeader(epoch) => Self::BecameLeader(epoch),
            Event::SteppedDown(reason) => Self::SteppedDown(reason.to_string()),
            Event::LeaderChanged(leader) => Self::LeaderChanged(leader),
            Event::TransferFailed(target) => Self::TransferFailed(target),
            Event::Removed(leader) => Self::Removed(leader),
            Event::CorruptSnapshot(leader) => Self::CorruptSnapshot(leader),
            Event::Halted(error) => Self::Halted(error.to_string()),
        })
    }
}
