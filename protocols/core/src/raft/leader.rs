//! The leader: proposals, log replication, heartbeats and linearizable reads.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use super::entry::{Entry, EntryId, Payload};
use super::error::RequestError;
use super::follower_progress::{FollowerState, Progress};
use super::id::ReplicaId;
use super::leader_state::LeaderState;
use super::machine::{Raft, Timer};
use super::message::{Heartbeat, ImmediateMessage};
use super::output::Event;
use super::repair::RepairSource;
use super::role::Role;
use crate::Epoch;

/// The shortest interval between heartbeats that a follower can ask for.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1);

impl<C> Raft<C> {
    /// Returns the shortest election timeout of a follower, if it is below this leader's. The lease
    /// and the heartbeats then follow it, so the timeouts can be changed one replica at a time.
    #[must_use]
    pub fn shorter_follower_timeout(&self) -> Option<Duration> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };

        leader
            .peers
            .values()
            .map(|peer| peer.election_timeout)
            .min()
            .filter(|timeout| *timeout < self.config.election_timeout_min)
    }

    fn heartbeat_interval(&self) -> Duration {
        let needed = self
            .shorter_follower_timeout()
            .map(|timeout| timeout / 10)
            .unwrap_or(Duration::MAX)
            .max(MIN_HEARTBEAT_INTERVAL);
        self.config.heartbeat_interval.min(needed)
    }

    /// Takes over after winning an election: appends a no-op entry and starts sending heartbeats.
    pub(super) fn become_leader(&mut self, now: Duration) {
        let term_start_index = self.log.last_entry_id().index + 1;
        self.role = Role::Leader(Box::new(LeaderState::new(term_start_index)));
        self.revoked_transfer = Some(0);
        self.update_repair(RepairSource::Unavailable);
        self.sync_progress();

        self.leader = Some(self.local_id.clone());
        self.timers.cancel(&Timer::Election);
        self.timers.cancel(&Timer::LeaderLease);

        let deadline = now.saturating_add(self.config.election_timeout_max);
        self.timers.set(Timer::CheckQuorum, deadline);

        let epoch = Epoch::new(self.group, self.hard_state.term);
        self.outputs.emit(Event::BecameLeader(epoch));

        self.append_entry(0, Payload::Noop);
        self.tick_heartbeat(now);
    }

    /// Handles the heartbeat timer: checks for lost messages, sends heartbeats and promotes a
    /// staging member that has caught up.
    pub(super) fn tick_heartbeat(&mut self, now: Duration) {
        let next_heartbeat = now.saturating_add(self.heartbeat_interval());
        self.timers.set(Timer::Heartbeat, next_heartbeat);

        if let Role::Leader(leader) = &mut self.role {
            for progress in leader.peers.values_mut() {
                progress.tick();
            }
        }

        self.broadcast_heartbeat(now);
        self.maybe_promote_staging();
        self.update_throttle();
    }

    /// Adds and removes [`Progress`] records to match the current configuration.
    pub(super) fn sync_progress(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };

        let configuration = self.log.configuration();
        let next_index = self.log.last_entry_id().index + 1;
        leader
            .peers
            .retain(|peer, _| configuration.kind_of(peer).is_some());

        for (replica, _) in configuration.members() {
            if *replica != self.local_id && !leader.peers.contains_key(replica) {
                leader
                    .peers
                    .insert(replica.clone(), Progress::new(next_index));
            }
        }
    }

    /// Appends an entry in the current term and returns its index.
    pub(super) fn append_entry(&mut self, command_size: u32, payload: Payload<C>) -> u64 {
        let id = EntryId {
            term: self.hard_state.term,
            index: self.log.last_entry_id().index + 1,
        };

        let entry = Arc::new(Entry {
            id,
            command_size,
            payload,
        });
        self.outputs.write_entry(Arc::clone(&entry));
        self.log.push(entry);

        id.index
    }

    /// Returns whether this replica can append a proposal. Otherwise, refuses request `id`.
    pub(super) fn accepts_proposal(&mut self, id: u64) -> bool {
        match &self.role {
            Role::Leader(leader) if self.repair_index.is_none() => {
                let Some(transfer) = &leader.transfer else {
                    return true;
                };

                let reason = RequestError::TransferInProgress(transfer.to.clone());
                self.outputs.refuse(id, reason);
            }
            _ => self.refuse_not_leader(id),
        }

        false
    }

    /// Appends `command` to the log, possibly after a delay, or refuses request `id`.
    pub(super) fn propose(&mut self, now: Duration, id: u64, size: u32, command: C) {
        if !self.accepts_proposal(id) {
            return;
        }
        let Role::Leader(leader) = &self.role else {
            return;
        };

        let limit = self.config.max_command_size;
        let max_uncommitted_size = self.config.max_uncommitted_size;
        let uncommitted_size = leader.proposals.uncommitted_size + self.throttle.waiting_size;

        if size > limit {
            self.outputs
                .refuse(id, RequestError::TooLarge { size, limit });
            return;
        }

        if uncommitted_size + size as usize > max_uncommitted_size {
            let reason = RequestError::UncommittedLimit {
                size: uncommitted_size,
                limit: max_uncommitted_size,
            };
            self.outputs.refuse(id, reason);
            return;
        }

        self.admit(now, id, size, command);
    }

    pub(super) fn append_proposal(&mut self, id: u64, size: u32, command: C) {
        let index = self.append_entry(size, Payload::Command(command));
        let entry_size = self.log.entry_size(index);
        if let Role::Leader(leader) = &mut self.role {
            leader.proposals.push(index, id, entry_size);
        }
    }

    /// Starts a heartbeat round. Responses to it can extend the lease or satisfy the quorum check
    /// only within `election_timeout_max`.
    pub(super) fn broadcast_heartbeat(&mut self, now: Duration) {
        let is_damaged = self.is_damaged();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };

        leader.heartbeat_round += 1;

        let round = leader.heartbeat_round;
        for (peer, progress) in &leader.peers {
            let heartbeat = ImmediateMessage::Heartbeat(Heartbeat {
                round,
                leader_commit: self.commit_index,
                match_index: progress.match_index,
                match_term: self
                    .log
                    .term(progress.match_index)
                    .and_then(NonZeroU64::new),
                revoked_transfer: self.revoked_transfer.unwrap_or_default(),
                is_damaged,
            });
            self.outputs.send(self.hard_state.term, peer, heartbeat);
        }

        let deadline = now.saturating_add(self.config.election_timeout_max);
        self.timers.set(Timer::HeartbeatRound(round), deadline);
        self.confirm_leadership(now);
    }

    /// Returns whether this leader can have a lease. It cannot while another replica is the sole
    /// voter, because that one campaigns at once after a restart, whatever it has acknowledged.
    pub(super) fn can_hold_lease(&self) -> bool {
        let sole_voter = self.log.configuration().sole_voter();
        sole_voter.is_none_or(|voter| *voter == self.local_id)
    }

    pub(super) fn end_lease(&mut self, now: Duration) {
        let had_lease = self.timers.cancel(&Timer::LeaseExpiry);
        if had_lease {
            self.outputs.emit(Event::LeaseExtended(now));
        }
    }

    /// Finds the latest heartbeat round that a quorum has acknowledged, and confirms the reads that
    /// wait for it. Extends the lease (thesis, 6.4.1) and the CheckQuorum deadline (thesis, 6.2),
    /// both measured from when that round was sent.
    fn confirm_leadership(&mut self, now: Duration) {
        let can_hold_lease = self.can_hold_lease();
        let timeout = self
            .shorter_follower_timeout()
            .unwrap_or(self.config.election_timeout_min);
        let lease = self.config.lease_for(timeout);

        let Role::Leader(leader) = &mut self.role else {
            return;
        };

        let acked_round = |replica: &ReplicaId| match leader.peers.get(replica) {
            Some(progress) => progress.acked_round,
            None if *replica == self.local_id => leader.heartbeat_round,
            None => 0,
        };

        let round = self.log.configuration().quorum_value(acked_round);
        if round <= leader.confirmed_round {
            return;
        }

        if let Some(quorum_deadline) = self.timers.get(&Timer::HeartbeatRound(round)) {
            self.timers.set(Timer::CheckQuorum, quorum_deadline);

            // The round was sent one `election_timeout_max` before its deadline.
            let lease_expiry = quorum_deadline + lease - self.config.election_timeout_max;
            if can_hold_lease && lease_expiry > now && leader.can_extend_lease(round) {
                self.timers.set(Timer::LeaseExpiry, lease_expiry);
                self.outputs.emit(Event::LeaseExtended(lease_expiry));
            }
        }

        for round in leader.confirmed_round..=round {
            self.timers.cancel(&Timer::HeartbeatRound(round));
        }

        leader.confirmed_round = round;
        leader.reads.confirm_round(round);
    }

    /// Queues a linearizable read. It becomes ready when the current commit index has been applied
    /// and leadership is confirmed, by the next heartbeat round (ReadIndex; thesis, 6.4) or by the
    /// lease (thesis, 6.4.1).
    pub(super) fn handle_read(&mut self, now: Duration, id: u64) {
        if let Role::Leader(leader) = &mut self.role
            && self.repair_index.is_none()
        {
            let read_index = self.commit_index.max(leader.term_start_index);
            let lease_expiry = self.timers.get(&Timer::LeaseExpiry);
            let has_lease =
                self.config.lease_reads && lease_expiry.is_some_and(|expiry| now < expiry);
            let round = (!has_lease).then_some(leader.heartbeat_round + 1);
            leader.reads.push(id, round, read_index);
        } else {
            self.refuse_not_leader(id);
        }
    }

    /// Refuses request `id` with a leader hint. A leader without a state does not name itself.
    fn refuse_not_leader(&mut self, id: u64) {
        let leader = self
            .leader
            .clone()
            .filter(|leader| *leader != self.local_id);
        self.outputs.refuse(id, RequestError::NotLeader(leader));
    }

    /// Advances pending requests and leadership transfers. Reads that arrive while
    /// a heartbeat round is in flight are batched into the next round.
    pub(super) fn advance_leader(&mut self, now: Duration) {
        let Role::Leader(leader) = &self.role else {
            self.advance_throttle(now);
            return;
        };

        let awaited_round = leader.reads.last_awaited_round();
        if leader.confirmed_round == leader.heartbeat_round
            && awaited_round.is_some_and(|round| round > leader.heartbeat_round)
        {
            self.broadcast_heartbeat(now);
        }

        self.maybe_leave_joint(now);
        self.maybe_transfer_leader(now);
        self.send_timeout_now(now);
        self.advance_throttle(now);
    }

    /// Sends each follower the entries that it lacks, pipelined (thesis, 10.2.2) and in parallel
    /// with the leader's own journal write (thesis, 10.2.1).
    ///
    /// Entries whose local write cannot start yet are held back until the previous batch is
    /// committed. Each batch then goes out as one message, at the pace of the faster side.
    pub(super) fn replicate(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };

        // The transfer target needs the whole log.
        let last_index = if leader.transfer.is_some() || self.commit_index >= leader.batch_end {
            self.log.last_entry_id().index
        } else {
            self.outputs
                .submitted_index(self.config.max_inflight_writes)
                .max(leader.batch_end)
        };
        leader.batch_end = last_index;

        let term = self.hard_state.term;
        let snapshot_index = self
            .snapshot
            .as_ref()
            .map(|snapshot| snapshot.last_included.index);
        let mut need_snapshot = Vec::new();
        for (peer, progress) in &mut leader.peers {
            if progress.repair_index.is_some() && progress.repair_index <= snapshot_index {
                need_snapshot.push(peer.clone());
            }

            while progress.should_send(last_index, self.config.max_inflight_msgs) {
                let Some(prev) = self.log.entry_id(progress.next_index - 1) else {
                    need_snapshot.push(peer.clone());
                    break;
                };

                let entries = self.log.range(
                    progress.next_index,
                    last_index,
                    self.config.max_size_per_msg,
                );
                progress.record_sent(prev.index + entries.len() as u64);

                let append = ImmediateMessage::AppendEntries {
                    prev,
                    entries,
                    leader_commit: self.commit_index,
                };
                self.outputs.send(term, peer, append);
            }
        }

        // These followers are damaged, or need entries that have been compacted.
        for peer in &need_snapshot {
            self.send_snapshot(peer);
        }
    }

    /// Records that `from` has persisted the log up to `index`.
    pub(super) fn handle_append_accepted(&mut self, from: &ReplicaId, index: u64) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
        {
            progress.handle_append_accepted(index.min(self.log.last_entry_id().index));
            self.maybe_commit();
        }
    }

    /// Advances the commit index to the highest entry that a quorum has persisted, if that entry is
    /// from the current term (thesis, 3.6.2).
    pub(super) fn maybe_commit(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };

        let match_index = |replica: &ReplicaId| match leader.peers.get(replica) {
            Some(progress) => progress.match_index,
            None if *replica == self.local_id => self.outputs.persisted_index(),
            None => 0,
        };

        let index = self.log.configuration().quorum_value(match_index);
        if index > self.commit_index && self.log.term(index) == Some(self.hard_state.term) {
            self.commit_index = index;
        }
    }

    /// Moves a follower's next index back after a log mismatch. Both sides skip a whole term at a
    /// time in the search for the last common entry (thesis, 3.5).
    pub(super) fn handle_append_rejected(
        &mut self,
        from: &ReplicaId,
        prev: EntryId,
        hint: EntryId,
    ) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
            && progress.is_rejection_current(prev.index)
        {
            progress.become_probe(self.log.find_conflict(hint).index);
        }
    }

    /// Records that `from` has acknowledged heartbeat `round`.
    pub(super) fn handle_heartbeat_response(
        &mut self,
        now: Duration,
        from: &ReplicaId,
        round: u64,
        received_index: u64,
        state: FollowerState,
    ) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
        {
            let round = round.min(leader.heartbeat_round);
            let previous_timeout = progress.election_timeout;
            progress.handle_heartbeat_response(round, received_index, state);

            // A shorter timeout needs more frequent heartbeats, starting with the next one.
            if progress.election_timeout < previous_timeout {
                let due = now.saturating_add(self.heartbeat_interval());
                let due = self
                    .timers
                    .get(&Timer::Heartbeat)
                    .map_or(due, |timer| timer.min(due));
                self.timers.set(Timer::Heartbeat, due);
            }

            self.confirm_leadership(now);
            self.append_for_repair(state.repair_index);
        }
    }
}
