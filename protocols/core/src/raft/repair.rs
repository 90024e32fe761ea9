//! The replacement of a damaged state machine by a snapshot of the leader.
//!
//! # Design
//!
//! The journal of such a replica is intact, so it goes on voting and acknowledging entries, and
//! only stops applying them. Its heartbeat responses ask for a snapshot that is newer than all it
//! has applied. Installing that keeps the entries after it, so no entry is applied twice and none
//! that was acknowledged is lost. TiKV's `request_snapshot` is similar, but refuses all entries
//! meanwhile, which costs the quorum if another voter is down.
//!
//! A state that can still apply entries stops only while an intact leader can replace it. So a log
//! whose voters are all damaged, in different places, stays available.

use super::entry::Payload;
use super::machine::Raft;
use super::role::Role;

/// The condition of a replica's state machine, and of the files of its snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Integrity {
    /// No damage is known.
    Intact,
    /// Some data cannot be read, but entries can be applied. A leader hands over to an intact
    /// voter, if there is one.
    Damaged {
        /// Whether the replica asks an intact leader for a snapshot.
        wants_repair: bool,
    },
    /// No entry can be applied until a snapshot has replaced the state.
    Lost,
}

/// Whether there is a leader whose snapshot can repair this replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RepairSource {
    IntactLeader,
    Unavailable,
}

impl<C> Raft<C> {
    /// Returns the integrity that was last [set](super::Input::SetIntegrity), or
    /// [`Intact`](Integrity::Intact) if a snapshot has been installed since.
    #[must_use]
    pub const fn integrity(&self) -> Integrity {
        self.integrity
    }

    /// Returns whether this replica applies no entries, because it waits for a snapshot.
    #[must_use]
    pub const fn is_awaiting_repair(&self) -> bool {
        self.repair_index.is_some()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.integrity != Integrity::Intact
    }

    /// Returns whether this is a leader that must [take a snapshot](super::Input::SnapshotTaken),
    /// because its latest one is too old to repair a [damaged](Integrity)
    /// follower.
    #[must_use]
    pub fn is_snapshot_requested(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };

        let possible = self.snapshot_index() + 1..=self.applied_index;
        let mut requests = leader
            .peers
            .values()
            .filter(|peer| peer.is_responsive())
            .filter_map(|progress| progress.repair_index);
        self.repair_index.is_none() && requests.any(|index| possible.contains(&index))
    }

    pub(super) fn set_integrity(&mut self, integrity: Integrity) {
        if self.integrity != Integrity::Lost {
            self.integrity = integrity;
        }

        // Only a heartbeat shows whether the leader is intact, so a wait that has begun continues.
        self.update_repair(if self.is_awaiting_repair() {
            RepairSource::IntactLeader
        } else {
            RepairSource::Unavailable
        });
    }

    /// Starts or ends the wait for a snapshot.
    pub(super) fn update_repair(&mut self, source: RepairSource) {
        let must_wait = match self.integrity {
            Integrity::Intact => false,
            Integrity::Damaged { wants_repair } => {
                wants_repair && source == RepairSource::IntactLeader
            }
            Integrity::Lost => true,
        };

        let index = self.applied_index.max(self.snapshot_index()) + 1;
        self.repair_index = must_wait.then(|| self.repair_index.unwrap_or(index));
    }

    /// Appends the entry at which a follower needs a snapshot, which an idle log does not have.
    pub(super) fn append_for_repair(&mut self, repair_index: Option<u64>) {
        if repair_index == Some(self.log.last_entry_id().index + 1)
            && matches!(&self.role, Role::Leader(leader) if leader.transfer.is_none())
        {
            self.append_entry(0, Payload::Noop);
        }
    }

    /// Returns whether a damaged replica must ignore entries, which it could not evict from memory.
    /// It takes those without which the leader could not commit the entry for its snapshot.
    pub(super) fn has_no_room_until_repair(&self, leader_commit: u64) -> bool {
        self.repair_index
            .is_some_and(|repair_index| repair_index <= leader_commit)
            && self.log.resident_size() > self.config.max_uncommitted_size
    }
}
