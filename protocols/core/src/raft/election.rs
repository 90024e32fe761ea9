//! How a [`Raft`] comes to lead, or votes for somebody else.

use std::collections::BTreeSet;
use std::time::Duration;

use super::entry::EntryId;
use super::id::ReplicaId;
use super::machine::{Raft, Timer};
use super::message::{ImmediateMessage, PersistedMessage};
use super::output::{Event, StepDownReason};
use super::role::Role;

impl<C> Raft<C> {
    /// Whether it may vote for nobody, since there may be a leader whom a majority hears (thesis,
    /// 4.2.3), who relies on that.
    pub(super) fn in_leader_lease(&self, now: Duration) -> bool {
        let deadline = self.timers.get(&Timer::LeaderLease);
        matches!(self.role, Role::Leader(_)) || deadline.is_some_and(|deadline| now < deadline)
    }

    /// It has heard a leader, or may have before it was started again.
    pub(super) fn reset_leader_lease(&mut self, now: Duration) {
        let deadline = now.saturating_add(self.config.election_timeout_min);
        self.timers.set(Timer::LeaderLease, deadline);
        self.timers.cancel(&Timer::Election);
    }

    /// It has heard no leader for long, and wants to be one itself. When, chance decides, so that
    /// not all do at once (thesis, 3.4). Who is no voter waits for longer: it leads only if nobody
    /// else can. One that has come to be a candidate has seen that.
    pub(super) fn reset_election_timer(&mut self, now: Duration) {
        let (min_timeout, max_timeout) = (
            self.config.election_timeout_min,
            self.config.election_timeout_max,
        );
        let mut delay = self.rng.duration_up_to(max_timeout - min_timeout);
        let is_voter = self.log.configuration().can_lead(&self.local_id);
        if !is_voter && !matches!(self.role, Role::Candidate { .. }) {
            delay = delay.saturating_add(max_timeout);
        }
        self.timers.set(Timer::Election, now.saturating_add(delay));
    }

    /// Gives somebody else the time to lead, whom it has voted for or who was quicker.
    fn defer_election(&mut self, now: Duration) {
        self.reset_election_timer(now.saturating_add(self.config.election_timeout_min));
    }

    /// There is a later term than that of this replica. It has voted for nobody in it, and knows of
    /// no leader (thesis, 3.3).
    pub(super) fn become_follower(&mut self, now: Duration, term: u64) {
        self.step_down(now, StepDownReason::HigherTerm);
        self.role = Role::Follower;
        self.hard_state.term = term;
        self.hard_state.voted_for = None;
        self.outputs.write_hard_state(&self.hard_state);
        (self.leader, self.received_index, self.revoked_transfer) = (None, 0, None);
    }

    /// It leads no more, if it did.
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

    /// Nobody leads. It asks who would vote for it before it begins a term, so that it disturbs
    /// nobody if it is alone in hearing no leader (thesis, 9.6).
    pub(super) fn become_pre_candidate(&mut self, now: Duration) {
        self.defer_election(now);
        self.leader = None;
        if !self.may_campaign() {
            return;
        }
        self.pre_vote_round += 1;
        let (round, last_entry) = (self.pre_vote_round, self.log.last_entry_id());
        self.role = Role::PreCandidate(BTreeSet::new());
        self.for_each_other_voter(|raft, voter| {
            raft.send(voter, ImmediateMessage::PreVote { round, last_entry })
        });
        self.handle_pre_vote_response(now, self.local_id.clone(), round);
    }

    /// Whether it votes, or did until an entry that may not be committed. Those who lack that entry
    /// need its vote and don't get it, so it has to lead until they have it (thesis, 4.2.2).
    fn may_campaign(&self) -> bool {
        let configuration_index = self.log.configuration_index();
        let was_voting = || {
            self.log
                .configuration_at(configuration_index - 1)
                .is_voting(&self.local_id)
        };
        self.log.configuration().is_voting(&self.local_id)
            || configuration_index > self.commit_index && was_voting()
    }

    fn for_each_other_voter(&mut self, send: impl Fn(&mut Self, &ReplicaId)) {
        let members = self.log.configuration().members();
        let others: BTreeSet<_> = members.map(|(replica, _)| replica.clone()).collect();
        let configuration = self.log.configuration().clone();
        let is_other_voter =
            |other: &&ReplicaId| **other != self.local_id && configuration.is_voting(other);
        let voters: Vec<_> = others.iter().filter(is_other_voter).collect();
        voters.into_iter().for_each(|voter| send(self, voter));
    }

    /// Somebody wants to lead although there is a leader. If this is the leader, and does not know
    /// it, it was taken out while it was away: it would ask for ever. Until that is committed,
    /// another leader may need its vote.
    pub(super) fn reject_non_member(&mut self, from: &ReplicaId) {
        let is_non_member = self.log.configuration().kind_of(from).is_none();
        let is_committed = self.commit_index >= self.log.configuration_index();
        if matches!(self.role, Role::Leader(_)) && is_non_member && is_committed {
            self.send(from, ImmediateMessage::NotAMember);
        }
    }

    /// The leader does not know this replica. It waits for one that does.
    pub(super) fn handle_not_a_member(&mut self, leader: ReplicaId) {
        if matches!(self.role, Role::PreCandidate(_)) {
            self.role = Role::Follower;
            self.timers.cancel(&Timer::Election);
            self.outputs.emit(Event::Removed(leader));
        }
    }

    /// Somebody asks whether this replica would vote for it.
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
            if self
                .log
                .configuration()
                .quorum_value(|voter| granted.contains(voter))
            {
                self.campaign(now, None);
            }
        }
    }

    /// Wants to be leader, and begins a term for that (thesis, 3.4): since nobody leads, or the
    /// leader wants it so.
    pub(super) fn campaign(&mut self, now: Duration, transfer_seq: Option<u64>) {
        self.become_follower(now, self.hard_state.term + 1);
        self.hard_state.voted_for = Some(self.local_id.clone());
        self.outputs.write_hard_state(&self.hard_state);
        self.role = Role::Candidate {
            vote_seq: self.outputs.last_write_seq(),
            votes: BTreeSet::new(),
        };
        self.defer_election(now);
        let (term, last_entry) = (self.hard_state.term, self.log.last_entry_id());
        self.for_each_other_voter(|raft, voter| {
            let request = PersistedMessage::RequestVote {
                last_entry,
                transfer_seq,
            };
            raft.outputs.send_after_persist(term, voter, request);
        });
    }

    /// Somebody wants to be leader. It gets the vote if there was none in this term, and its log is
    /// as up to date: so who is elected has all that was committed (thesis, 3.6.1).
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
            if self
                .log
                .configuration()
                .quorum_value(|voter| votes.contains(voter))
            {
                self.become_leader(now);
            }
        }
    }

    /// Something is durable: of a candidate perhaps its own vote, of a leader its entries.
    pub(super) fn handle_persisted(&mut self, now: Duration) {
        match &self.role {
            Role::Candidate {
                vote_seq: ballot,
                votes,
            } if *ballot <= self.outputs.persisted_seq() && !votes.contains(&self.local_id) => {
                self.handle_vote_response(now, self.local_id.clone());
            }
            Role::Leader(_) => self.maybe_commit(),
            _ => {}
        }
    }
}
