//! Leader election: pre-vote, voting and stepping down.
//!
//! # Design
//!
//! A damaged replica can campaign as a last resort. In a group of three, it may be the only live
//! replica with the last committed entry, and no other replica could then be elected. It remains
//! the leader only until it has replicated that entry and transferred leadership.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Configuration;
use super::entry::EntryId;
use super::id::ReplicaId;
use super::machine::{Raft, Timer};
use super::message::{ImmediateMessage, PersistedMessage};
use super::output::{Event, StepDownReason};
use super::role::Role;

impl<C> Raft<C> {
    /// Returns whether this replica must ignore vote requests, because a leader may be active and
    /// may hold a lease that depends on it (thesis, 4.2.3).
    pub(super) fn in_leader_lease(&self, now: Duration) -> bool {
        let deadline = self.timers.get(&Timer::LeaderLease);
        matches!(self.role, Role::Leader(_)) || deadline.is_some_and(|deadline| now < deadline)
    }

    /// Starts ignoring vote requests for `election_timeout_min`. Called on each message from the
    /// leader, and on startup in case one arrived just before the restart.
    pub(super) fn reset_leader_lease(&mut self, now: Duration) {
        let deadline = now.saturating_add(self.config.election_timeout_min);
        let grace = self.timers.get(&Timer::StartupGrace).unwrap_or_default();
        self.timers.set(Timer::LeaderLease, deadline.max(grace));
        self.timers.cancel(&Timer::Election);
    }

    /// Returns whether this replica is the sole voter. A voter that an uncommitted entry removes
    /// counts too, because it may still be the leader. A sole voter campaigns at once after a
    /// restart, so `can_hold_lease` denies one to every other replica.
    pub(super) fn is_only_possible_leader(&self) -> bool {
        let has_other_voter = |configuration: &Configuration| {
            let mut members = configuration.members();
            members.any(|(replica, kind)| kind.is_voting() && *replica != self.local_id)
        };

        let current = self.log.configuration();
        if !current.is_voting(&self.local_id) || has_other_voter(current) {
            return false;
        }

        let index = self.log.configuration_index();
        index <= self.commit_index || !has_other_voter(self.log.configuration_at(index - 1))
    }

    /// Schedules an election after a random delay, to avoid split votes (thesis, 3.4).
    ///
    /// A replica that is damaged or not a voter waits an extra `election_timeout_max`, so that it
    /// becomes leader only if no other can. A candidate has already waited that long.
    pub(super) fn reset_election_timer(&mut self, now: Duration) {
        let min_timeout = self.config.election_timeout_min;
        let max_timeout = self.config.election_timeout_max;

        let mut delay = self.rng.duration_up_to(max_timeout - min_timeout);
        let is_voter = self.log.configuration().is_voting(&self.local_id);
        let is_last_resort = !is_voter || self.is_damaged();
        if is_last_resort && !matches!(self.role, Role::Candidate { .. }) {
            delay = delay.saturating_add(max_timeout);
        }

        self.timers.set(Timer::Election, now.saturating_add(delay));
    }

    /// Postpones this replica's next election by a full timeout, to give a candidate time to win.
    fn defer_election(&mut self, now: Duration) {
        self.reset_election_timer(now.saturating_add(self.config.election_timeout_min));
    }

    /// Advances to the higher `term` as a follower, with no vote cast and no known leader (thesis,
    /// 3.3).
    pub(super) fn become_follower(&mut self, now: Duration, term: u64) {
        self.step_down(now, StepDownReason::HigherTerm);
        self.role = Role::Follower;
        self.hard_state.term = term;
        self.hard_state.voted_for = None;
        self.outputs.write_hard_state(&self.hard_state);
        self.leader = None;
        self.received_index = 0;
        self.revoked_transfer = None;
    }

    /// Gives up leadership and reports pending requests as unknown. Does nothing on a non-leader.
    pub(super) fn step_down(&mut self, now: Duration, reason: StepDownReason) {
        let Role::Leader(leader) = &self.role else {
            return;
        };

        let pending = leader.pending_request_ids();
        for round in leader.confirmed_round..=leader.heartbeat_round {
            self.timers.cancel(&Timer::HeartbeatRound(round));
        }

        self.timers.cancel(&Timer::Heartbeat);
        self.timers.cancel(&Timer::CheckQuorum);
        self.timers.cancel(&Timer::LeaseExpiry);
        self.timers.cancel(&Timer::Transfer);

        self.role = Role::Follower;
        self.leader = None;
        self.outputs.emit(Event::SteppedDown(reason));
        self.outputs.report_unknown(pending);
        self.defer_election(now);
    }

    /// Starts a pre-vote after the election timeout. The term is not incremented yet, so a replica
    /// that is alone in missing the leader does not disrupt the group (thesis, 9.6).
    pub(super) fn become_pre_candidate(&mut self, now: Duration) {
        self.defer_election(now);
        self.leader = None;
        if !self.may_campaign() {
            return;
        }

        self.pre_vote_round += 1;
        let round = self.pre_vote_round;
        let last_entry = self.log.last_entry_id();

        self.role = Role::PreCandidate(BTreeSet::new());
        self.for_each_other_voter(|raft, voter| {
            raft.send(voter, ImmediateMessage::PreVote { round, last_entry })
        });

        self.handle_pre_vote_response(now, self.local_id.clone(), round);
    }

    /// Returns whether this replica is a voting member, or was one before a configuration entry
    /// that may be uncommitted.
    ///
    /// In the second case, replicas that lack the entry need its vote but cannot get it, so it must
    /// remain electable until the entry is replicated (thesis, 4.2.2).
    fn may_campaign(&self) -> bool {
        if self.log.configuration().is_voting(&self.local_id) {
            return true;
        }

        let index = self.log.configuration_index();
        index > self.commit_index
            && self
                .log
                .configuration_at(index - 1)
                .is_voting(&self.local_id)
    }

    fn for_each_other_voter(&mut self, send: impl Fn(&mut Self, &ReplicaId)) {
        // The set removes the duplicates of a joint configuration.
        let configuration = self.log.configuration();
        let voters: BTreeSet<_> = configuration
            .members()
            .map(|(replica, _)| replica)
            .filter(|replica| **replica != self.local_id && configuration.is_voting(replica))
            .cloned()
            .collect();

        for voter in &voters {
            send(self, voter);
        }
    }

    /// Answers a vote request with `NotAMember` if this replica is the leader and `from` has been
    /// removed. A replica removed while unreachable would otherwise campaign forever.
    ///
    /// Waits until the removal is committed, because until then another leader may need its vote.
    pub(super) fn reject_non_member(&mut self, from: &ReplicaId) {
        let is_non_member = self.log.configuration().kind_of(from).is_none();
        let is_committed = self.commit_index >= self.log.configuration_index();
        if matches!(self.role, Role::Leader(_)) && is_non_member && is_committed {
            self.send(from, ImmediateMessage::NotAMember);
        }
    }

    /// Stops campaigning after `leader` reports that this replica was removed. The replica stays
    /// idle until a leader contacts it.
    pub(super) fn handle_not_a_member(&mut self, leader: ReplicaId) {
        if matches!(self.role, Role::PreCandidate(_)) {
            self.role = Role::Follower;
            self.timers.cancel(&Timer::Election);
            self.outputs.emit(Event::Removed(leader));
        }
    }

    /// Grants a pre-vote if the candidate's log is at least as up to date as the local one.
    pub(super) fn handle_pre_vote(&mut self, from: &ReplicaId, round: u64, last_entry: EntryId) {
        if last_entry >= self.log.last_entry_id() {
            self.send(from, ImmediateMessage::PreVoteGranted(round));
        }
    }

    pub(super) fn handle_pre_vote_response(&mut self, now: Duration, from: ReplicaId, round: u64) {
        if let Role::PreCandidate(granted) = &mut self.role
            && round == self.pre_vote_round
        {
            granted.insert(from);

            let configuration = self.log.configuration();
            if configuration.quorum_value(|voter| granted.contains(voter)) {
                self.campaign(now, None);
            }
        }
    }

    /// Increments the term and requests votes (thesis, 3.4), after a successful pre-vote or a
    /// `TimeoutNow` with `transfer_seq`.
    pub(super) fn campaign(&mut self, now: Duration, transfer_seq: Option<u64>) {
        self.become_follower(now, self.hard_state.term + 1);
        self.hard_state.voted_for = Some(self.local_id.clone());
        self.outputs.write_hard_state(&self.hard_state);

        self.role = Role::Candidate {
            vote_seq: self.outputs.last_write_seq(),
            votes: BTreeSet::new(),
        };
        self.defer_election(now);

        let term = self.hard_state.term;
        let last_entry = self.log.last_entry_id();
        self.for_each_other_voter(|raft, voter| {
            let request = PersistedMessage::RequestVote {
                last_entry,
                transfer_seq,
            };
            raft.outputs.send_after_persist(term, voter, request);
        });
    }

    /// Grants the vote if this replica has not voted for another candidate in this term and the
    /// candidate's log is at least as up to date. This ensures that a new leader has every
    /// committed entry (thesis, 3.6.1).
    pub(super) fn handle_request_vote(
        &mut self,
        now: Duration,
        from: &ReplicaId,
        last_entry: EntryId,
    ) {
        let can_vote = self
            .hard_state
            .voted_for
            .as_ref()
            .is_none_or(|voted_for| voted_for == from);
        if !can_vote || last_entry < self.log.last_entry_id() {
            return;
        }

        self.role = Role::Follower;
        if self.hard_state.voted_for.is_none() {
            self.hard_state.voted_for = Some(from.clone());
            self.outputs.write_hard_state(&self.hard_state);
        }

        self.defer_election(now);
        self.outputs
            .send_after_persist(self.hard_state.term, from, PersistedMessage::VoteGranted);
    }

    pub(super) fn handle_vote_response(&mut self, now: Duration, from: ReplicaId) {
        if let Role::Candidate { votes, .. } = &mut self.role {
            votes.insert(from);

            let configuration = self.log.configuration();
            if configuration.quorum_value(|voter| votes.contains(voter)) {
                self.become_leader(now);
            }
        }
    }

    /// Handles a completed write: a candidate counts its own vote once it is durable, and a leader
    /// tries to advance the commit index.
    pub(super) fn handle_persisted(&mut self, now: Duration) {
        match &self.role {
            Role::Candidate { vote_seq, votes }
                if *vote_seq <= self.outputs.persisted_seq() && !votes.contains(&self.local_id) =>
            {
                self.handle_vote_response(now, self.local_id.clone());
            }
            Role::Leader(_) => self.maybe_commit(),
            _ => {}
        }
    }
}
