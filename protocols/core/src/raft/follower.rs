//! The follower side of log replication: AppendEntries and heartbeats.

use std::sync::Arc;
use std::time::Duration;

use super::entry::{Entry, EntryId};
use super::id::ReplicaId;
use super::machine::Raft;
use super::message::{Heartbeat, ImmediateMessage, PersistedMessage};
use super::output::{Event, FatalError};
use super::repair::RepairSource;
use super::role::Role;
use crate::Health;

impl<C> Raft<C> {
    /// Records `from` as the leader of the current term and resets the election timeout. Halts and
    /// returns `false` if the term already has another leader, which violates election safety.
    pub(super) fn accept_leader(&mut self, now: Duration, from: &ReplicaId) -> bool {
        match &self.leader {
            Some(leader) if leader == from => {}
            Some(_) => {
                self.halt(FatalError::SafetyViolation(from.clone()));
                return false;
            }
            None => {
                self.role = Role::Follower;
                self.leader = Some(from.clone());
                self.outputs.emit(Event::LeaderChanged(from.clone()));
            }
        }

        self.reset_leader_lease(now);
        true
    }

    /// Handles `AppendEntries`: checks that the log matches at `prev`, replaces conflicting entries
    /// and advances the commit index (thesis, 3.5).
    pub(super) fn handle_append_entries(
        &mut self,
        now: Duration,
        from: ReplicaId,
        prev: EntryId,
        entries: Vec<Arc<Entry<C>>>,
        leader_commit: u64,
    ) {
        if !is_contiguous(prev, &entries) {
            return;
        }

        let is_accepted = self.accept_leader(now, &from);
        if !is_accepted || self.has_no_room_until_repair(leader_commit) {
            return;
        }

        // Compacted entries are committed, so they are known to match the leader's.
        let compacted_index = self.log.compacted().index;

        if prev.index >= compacted_index && self.log.term(prev.index) != Some(prev.term) {
            let hint = self.log.find_conflict(prev);
            self.send(&from, ImmediateMessage::AppendRejected { prev, hint });
            return;
        }

        let last_index = prev.index + entries.len() as u64;
        for entry in entries {
            let EntryId { term, index } = entry.id;
            if index < compacted_index || self.log.term(index) == Some(term) {
                continue;
            }

            if index <= self.commit_index.max(compacted_index) {
                self.halt(FatalError::SafetyViolation(from));
                return;
            }

            self.log.truncate(index);
            self.outputs.write_entry(Arc::clone(&entry));
            self.log.push(entry);
        }

        self.received_index = self.received_index.max(last_index);
        self.commit_index = self.commit_index.max(leader_commit.min(last_index));
        let response = PersistedMessage::AppendAccepted(last_index);
        self.outputs
            .send_after_persist(self.hard_state.term, &from, response);
    }

    /// Returns whether this follower has lost entries that it acknowledged to the leader. Checks
    /// the term at the heartbeat's `match_index` as well as the log length, because a journal
    /// restored from an old copy may hold a different entry at that index.
    fn has_lost_entries(&self, heartbeat: &Heartbeat) -> bool {
        if heartbeat.match_index > self.log.last_entry_id().index {
            return true;
        }

        match (self.log.term(heartbeat.match_index), heartbeat.match_term) {
            (Some(local_term), Some(leader_term)) => local_term != leader_term.get(),
            _ => false,
        }
    }

    /// Acknowledges a heartbeat, advances the commit index, and repeats `AppendAccepted` if the
    /// leader's match index is behind.
    pub(super) fn handle_heartbeat(
        &mut self,
        now: Duration,
        from: &ReplicaId,
        heartbeat: &Heartbeat,
    ) {
        if !self.accept_leader(now, from) {
            return;
        }

        if self.has_lost_entries(heartbeat) {
            self.halt(FatalError::JournalRolledBack(heartbeat.match_index));
            return;
        }

        // Entries acknowledged before a restart count only if their term could be verified.
        if heartbeat.match_term.is_some() {
            self.received_index = self.received_index.max(heartbeat.match_index);
        }

        self.update_repair(if heartbeat.is_damaged {
            RepairSource::Unavailable
        } else {
            RepairSource::IntactLeader
        });

        let received_index = self.received_index;
        self.revoked_transfer = self.revoked_transfer.max(Some(heartbeat.revoked_transfer));
        self.commit_index = self
            .commit_index
            .max(heartbeat.leader_commit.min(received_index));

        // A replica in its startup grace period would ignore a leadership transfer.
        let health = if self.is_starting(now) {
            Health::Withdrawn
        } else {
            self.health
        };
        let response = ImmediateMessage::HeartbeatResponse {
            round: heartbeat.round,
            received_index,
            health,
            election_timeout: self.config.election_timeout_min,
            is_damaged: self.is_damaged(),
            repair_index: self.repair_index,
        };
        self.send(from, response);

        if received_index > heartbeat.match_index {
            let response = PersistedMessage::AppendAccepted(received_index);
            self.outputs
                .send_after_persist(self.hard_state.term, from, response);
        }
    }
}

/// Returns whether `entries` follow `prev` with consecutive indexes and non-decreasing terms.
fn is_contiguous<C>(prev: EntryId, entries: &[Arc<Entry<C>>]) -> bool {
    let mut last = prev;
    for entry in entries {
        if entry.id.index != last.index + 1 || entry.id.term < last.term {
            return false;
        }
        last = entry.id;
    }

    true
}
