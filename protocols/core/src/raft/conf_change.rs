//! Membership changes (joint consensus) and leadership transfer.

use std::time::Duration;

use super::entry::Payload;
use super::error::RequestError;
use super::follower_progress::Progress;
use super::id::ReplicaId;
use super::leader_state::LeaderTransfer;
use super::machine::{Raft, Timer};
use super::membership_config::{Configuration, MemberKind};
use super::message::ImmediateMessage;
use super::output::Event;
use super::role::Role;
use super::slow_disk::LogIndexes;
use crate::Health;

impl<C> Raft<C> {
    /// Starts a membership change to `next`. Until the joint configuration is committed, every
    /// decision needs majorities of both the old and the new members (thesis, 4.3).
    pub(super) fn change_membership(&mut self, id: u64, next: Configuration) {
        if let Err(reason) = self.validate_membership_change(&next) {
            self.outputs.refuse(id, reason);
            return;
        }

        self.enter_joint(next);
        if let Role::Leader(leader) = &mut self.role {
            leader.pending_change = Some(id);
        }
    }

    fn enter_joint(&mut self, next: Configuration) {
        let joint = self.log.configuration().enter_joint(next);
        self.append_entry(0, Payload::Configuration(joint));
        self.sync_progress();
    }

    /// Promotes one staging member that has caught up to voter (thesis, 4.2.1). Any others are
    /// promoted by later calls.
    pub(super) fn maybe_promote_staging(&mut self) {
        let current = self.log.configuration();
        let next = current
            .members()
            .filter(|(_, kind)| *kind == MemberKind::Staging)
            .map(|(replica, _)| current.with_promoted(replica.clone()))
            .find(|next| self.validate_membership_change(next).is_ok());

        if let Some(next) = next {
            self.enter_joint(next);
        }
    }

    /// Checks that a change to `next` can start. Only one change runs at a time (thesis, 4.3), and
    /// only after the leader has committed an entry in its own term (Ongaro, *bug in single-server
    /// membership changes*, raft-dev, 2015).
    fn validate_membership_change(&self, next: &Configuration) -> Result<(), RequestError> {
        let Role::Leader(leader) = &self.role else {
            return Err(RequestError::NotLeader(self.leader.clone()));
        };

        let current = self.log.configuration();

        // A change left by a previous leader can still be overwritten until this leader has
        // committed an entry in its own term.
        if current.is_joint()
            || self.commit_index < self.log.configuration_index().max(leader.term_start_index)
        {
            return Err(RequestError::MembershipChangeInProgress);
        }

        // A replica counts as caught up if its lag fits within the in-flight window.
        let max_lag_bytes = self.config.max_inflight_bytes();
        let has_caught_up = |replica: &ReplicaId| {
            let match_index = leader
                .peers
                .get(replica)
                .map_or(0, |progress| progress.match_index);
            // A replica that has never responded is not caught up, however short the log is.
            current.is_voting(replica)
                || (match_index >= leader.term_start_index
                    && self.log.is_lag_within(match_index, max_lag_bytes))
        };

        let mut voters = next
            .members()
            .filter(|(_, kind)| *kind == MemberKind::Voter);
        match voters.find(|(replica, _)| !has_caught_up(replica)) {
            Some((replica, _)) => Err(RequestError::LearnerNotCaughtUp(replica.clone())),
            None => Ok(()),
        }
    }

    /// Appends the final configuration once the joint configuration is committed, even if a
    /// previous leader started the change.
    pub(super) fn maybe_leave_joint(&mut self, now: Duration) {
        let configuration = self.log.configuration();
        if !configuration.is_joint() || self.commit_index < self.log.configuration_index() {
            return;
        }

        let final_configuration = configuration.leave_joint();
        let index = self.append_entry(0, Payload::Configuration(final_configuration));
        self.sync_progress();

        if !self.can_hold_lease() {
            self.end_lease(now);
        }

        if let Role::Leader(leader) = &mut self.role
            && let Some(id) = leader.pending_change.take()
        {
            leader.proposals.push(index, id, 0);
        }
    }

    /// Starts a leadership transfer once this leader's removal or demotion is committed (thesis,
    /// 4.2.2). A replica that has lost its state starts one immediately. Any other leader starts
    /// one if a follower is healthier, has a faster disk, or is intact while the leader is not.
    pub(super) fn maybe_transfer_leader(&mut self, now: Duration) {
        let configuration = self.log.configuration();
        let is_committed =
            !configuration.is_joint() && self.commit_index >= self.log.configuration_index();
        let is_voter = configuration.kind_of(&self.local_id) == Some(MemberKind::Voter);

        let transferee = if self.is_awaiting_repair() || (is_committed && !is_voter) {
            self.best_transferee()
        } else {
            self.healthier_transferee(now)
        };

        if let Some(transferee) = transferee {
            self.transfer_leader(now, transferee);
        }
    }

    /// Returns whether this is a leader that would transfer the leadership if it had `health`.
    #[must_use]
    pub fn has_successor(&self, health: Health) -> bool {
        self.successors(health).next().is_some()
    }

    fn successors(&self, health: Health) -> impl Iterator<Item = (&ReplicaId, &Progress)> {
        let peers = match &self.role {
            Role::Leader(leader) => Some(&leader.peers),
            _ => None,
        };
        peers.into_iter().flatten().filter(move |(peer, progress)| {
            progress.is_preferred_to(health, self.is_damaged())
                && self.log.configuration().is_voting(peer)
        })
    }

    /// Returns a healthier voter that can take over at once, because proposals wait meanwhile.
    fn healthier_transferee(&mut self, now: Duration) -> Option<ReplicaId> {
        let is_damaged = self.is_damaged();
        let Role::Leader(leader) = &mut self.role else {
            return None;
        };

        let indexes = LogIndexes {
            persisted: self.outputs.persisted_index(),
            committed: self.commit_index,
            last: self.log.last_entry_id().index,
        };
        let health = if leader.disk.is_slow(now, indexes, &self.config) {
            self.health.min(Health::Impaired)
        } else {
            self.health
        };

        let is_fit = health >= Health::Suspect && !is_damaged;
        if is_fit || leader.transfer.is_some() {
            return None;
        }

        let round = leader.confirmed_round;
        let min_index = self.commit_index.max(leader.term_start_index);
        self.successors(health)
            .find(|(_, progress)| {
                progress.acked_round >= round && progress.match_index >= min_index
            })
            .map(|(peer, _)| peer.clone())
    }

    /// Returns the best transfer target among the voters with a state and this term's first entry,
    /// preferring responsive ones and then the highest match index.
    ///
    /// Outgoing voters are eligible: if this leader is damaged, they may be the only replicas
    /// that can bring the remaining members up to date.
    fn best_transferee(&self) -> Option<ReplicaId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        if leader.transfer.is_some() {
            return None;
        }

        let configuration = self.log.configuration();
        let voters = leader.peers.iter().filter(|(peer, progress)| {
            configuration.is_voting(peer)
                && progress.repair_index.is_none()
                && progress.match_index >= leader.term_start_index
        });

        let is_responsive = |progress: &Progress| progress.acked_round >= leader.confirmed_round;
        voters
            .max_by_key(|(_, progress)| (is_responsive(progress), progress.match_index))
            .map(|(peer, _)| peer.clone())
    }

    /// Starts a leadership transfer to `to`. The leader refuses new proposals while the target
    /// catches up (thesis, 3.10).
    pub(super) fn transfer_leader(&mut self, now: Duration, to: ReplicaId) {
        let is_voter = self.log.configuration().is_voting(&to);
        match &mut self.role {
            Role::Leader(leader)
                if leader.transfer.is_none() && to != self.local_id && is_voter =>
            {
                leader.transfer = Some(LeaderTransfer {
                    to,
                    timeout_now_sent: false,
                });

                let deadline = now.saturating_add(self.config.election_timeout_max);
                self.timers.set(Timer::Transfer, deadline);
            }
            _ => self.outputs.emit(Event::TransferFailed(to)),
        }
    }

    /// Sends `TimeoutNow` once the transfer target has the whole log, and all proposals are
    /// committed, so that none is left with an unknown outcome. This ends the leader lease.
    pub(super) fn send_timeout_now(&mut self, now: Duration) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(transfer) = leader
            .transfer
            .as_mut()
            .filter(|transfer| !transfer.timeout_now_sent)
        else {
            return;
        };

        let last_index = self.log.last_entry_id().index;
        let has_whole_log = leader
            .peers
            .get(&transfer.to)
            .is_some_and(|progress| progress.match_index >= last_index);
        if !has_whole_log || leader.proposals.last_index() > self.commit_index {
            return;
        }

        transfer.timeout_now_sent = true;
        leader.transfer_seq += 1;
        let to = transfer.to.clone();
        let transfer_seq = leader.transfer_seq;

        self.end_lease(now);
        self.send(&to, ImmediateMessage::TimeoutNow(transfer_seq));
    }

    /// Aborts a leadership transfer that has timed out. `TimeoutNow` may still be in flight, so the
    /// lease cannot resume until a majority has acknowledged a heartbeat that revokes the transfer.
    pub(super) fn abort_transfer(&mut self) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(transfer) = leader.transfer.take()
        {
            self.revoked_transfer = Some(leader.transfer_seq);
            leader.first_lease_round = leader.heartbeat_round + 1;

            if let Some(progress) = leader.peers.get_mut(&transfer.to) {
                progress.record_failed_transfer();
            }
            self.outputs.emit(Event::TransferFailed(transfer.to));
        }
    }

    /// Starts an election at the leader's request, unless the transfer has been revoked.
    pub(super) fn handle_timeout_now(
        &mut self,
        now: Duration,
        from: &ReplicaId,
        transfer_seq: u64,
    ) {
        let is_valid =
            self.leader.as_ref() == Some(from) && self.is_transfer_valid(now, transfer_seq);
        if is_valid && self.log.configuration().is_voting(&self.local_id) {
            self.campaign(now, Some(transfer_seq));
        }
    }

    /// Returns `true` if a heartbeat has shown that the leadership transfer `transfer_seq` has not
    /// been revoked. Returns `false` during the startup grace period, when that heartbeat may
    /// predate the restart.
    pub(super) fn is_transfer_valid(&self, now: Duration, transfer_seq: u64) -> bool {
        !self.is_starting(now)
            && self
                .revoked_transfer
                .is_some_and(|revoked| transfer_seq > revoked)
    }
}
