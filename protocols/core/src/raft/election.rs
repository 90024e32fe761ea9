//! How a [`Raft`] comes to lead, or votes for somebody else.

use std::collections::BTreeSet;
use std::time::Duration;

use super::entry::Position;
use super::machine::{Raft, Timer};
use super::message::{Promise, Statement};
use super::output::{Event, SteppedDown};
use super::replica::ReplicaId;
use super::role::Role;

impl<C> Raft<C> {
    /// Whether it may vote for nobody, since there may be a leader whom a majority hears (thesis,
    /// 4.2.3), who relies on that.
    pub(super) fn is_loyal(&self, now: Duration) -> bool {
        let until = self.timers.get(&Timer::Loyalty);
        matches!(self.role, Role::Leader(_)) || until.is_some_and(|until| now < until)
    }

    /// It has heard a leader, or may have before it was started again.
    pub(super) fn stay_loyal(&mut self, now: Duration) {
        let until = now.saturating_add(self.settings.election_min);
        self.timers.set(Timer::Loyalty, until);
        self.timers.cancel(&Timer::Election);
    }

    /// It has heard no leader for long, and wants to be one itself. When, chance decides, so that
    /// not all do at once (thesis, 3.4). Who is no voter waits for longer: it leads only if nobody
    /// else can. One that has come to be a candidate has seen that.
    pub(super) fn grow_impatient(&mut self, now: Duration) {
        let (least, most) = (self.settings.election_min, self.settings.election_max);
        let mut time = self.chance.time(most - least);
        let is_voter = self.log.configuration().can_lead(&self.me);
        if !is_voter && !matches!(self.role, Role::Candidate { .. }) {
            time = time.saturating_add(most);
        }
        self.timers.set(Timer::Election, now.saturating_add(time));
    }

    /// Gives somebody else the time to lead, whom it has voted for or who was quicker.
    fn wait(&mut self, now: Duration) {
        self.grow_impatient(now.saturating_add(self.settings.election_min));
    }

    /// There is a later term than that of this replica. It has voted for nobody in it, and knows of
    /// no leader (thesis, 3.3).
    pub(super) fn begin_term(&mut self, now: Duration, term: u64) {
        self.step_down(now, SteppedDown::LaterTerm);
        self.role = Role::Follower;
        self.ballot.term = term;
        self.ballot.vote = None;
        self.outbox.write_ballot(&self.ballot);
        (self.leader, self.received, self.revoked) = (None, 0, None);
    }

    /// It leads no more, if it did.
    pub(super) fn step_down(&mut self, now: Duration, why: SteppedDown) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let waiting = leader.waiting();
        for round in leader.confirmed..=leader.round {
            self.timers.cancel(&Timer::Round(round));
        }
        self.timers.cancel(&Timer::Heartbeat);
        self.timers.cancel(&Timer::Quorum);
        self.timers.cancel(&Timer::Lease);
        self.timers.cancel(&Timer::Transfer);
        self.role = Role::Follower;
        self.leader = None;
        self.outbox.event(Event::SteppedDown(why));
        self.outbox.unknown(waiting);
        self.wait(now);
    }

    /// Nobody leads. It asks who would vote for it before it begins a term, so that it disturbs
    /// nobody if it is alone in hearing no leader (thesis, 9.6).
    pub(super) fn seek_support(&mut self, now: Duration) {
        self.wait(now);
        self.leader = None;
        if !self.may_be_needed() {
            return;
        }
        self.asked += 1;
        let (ask, last) = (self.asked, self.log.last());
        self.role = Role::Asking(BTreeSet::new());
        self.ask_voters(|raft, voter| raft.say(voter, Statement::PreVote { ask, last }));
        self.count_support(now, self.me.clone(), ask);
    }

    /// Whether it votes, or did until an entry that may not be committed. Those who lack that entry
    /// need its vote and don't get it, so it has to lead until they have it (thesis, 4.2.2).
    fn may_be_needed(&self) -> bool {
        let changed = self.log.configured_at();
        let voted = || self.log.configuration_at(changed - 1).votes(&self.me);
        self.log.configuration().votes(&self.me) || changed > self.commit && voted()
    }

    fn ask_voters(&mut self, ask: impl Fn(&mut Self, &ReplicaId)) {
        let members = self.log.configuration().members();
        let others: BTreeSet<_> = members.map(|(replica, _)| replica.clone()).collect();
        let configuration = self.log.configuration().clone();
        let is_asked = |other: &&ReplicaId| **other != self.me && configuration.votes(other);
        let voters: Vec<_> = others.iter().filter(is_asked).collect();
        voters.into_iter().for_each(|voter| ask(self, voter));
    }

    /// Somebody wants to lead although there is a leader. If this is the leader, and does not know
    /// it, it was taken out while it was away: it would ask for ever. Until that is committed,
    /// another leader may need its vote.
    pub(super) fn turn_away(&mut self, from: &ReplicaId) {
        let is_stranger = self.log.configuration().duty(from).is_none();
        let is_committed = self.commit >= self.log.configured_at();
        if matches!(self.role, Role::Leader(_)) && is_stranger && is_committed {
            self.say(from, Statement::Stranger);
        }
    }

    /// The leader does not know this replica. It waits for one that does.
    pub(super) fn taken_out(&mut self, leader: ReplicaId) {
        if matches!(self.role, Role::Asking(_)) {
            self.role = Role::Follower;
            self.timers.cancel(&Timer::Election);
            self.outbox.event(Event::TakenOut(leader));
        }
    }

    /// Somebody asks whether this replica would vote for it.
    pub(super) fn support(&mut self, from: &ReplicaId, ask: u64, last: Position) {
        if last >= self.log.last() {
            self.say(from, Statement::PreVoteGranted(ask));
        }
    }

    pub(super) fn count_support(&mut self, now: Duration, from: ReplicaId, ask: u64) {
        if let Role::Asking(support) = &mut self.role
            && ask == self.asked
        {
            support.insert(from);
            if self.log.configuration().reached(|it| support.contains(it)) {
                self.campaign(now, None);
            }
        }
    }

    /// Wants to be leader, and begins a term for that (thesis, 3.4): since nobody leads, or the
    /// leader wants it so.
    pub(super) fn campaign(&mut self, now: Duration, transfer: Option<u64>) {
        self.begin_term(now, self.ballot.term + 1);
        self.ballot.vote = Some(self.me.clone());
        self.outbox.write_ballot(&self.ballot);
        self.role = Role::Candidate {
            ballot: self.outbox.written(),
            votes: BTreeSet::new(),
        };
        self.wait(now);
        let (term, last) = (self.ballot.term, self.log.last());
        self.ask_voters(|raft, voter| {
            let request = Promise::RequestVote { last, transfer };
            raft.outbox.promise(term, voter, request);
        });
    }

    /// Somebody wants to be leader. It gets the vote if there was none in this term, and its log is
    /// as up to date: so who is elected has all that was committed (thesis, 3.6.1).
    pub(super) fn vote(&mut self, now: Duration, from: &ReplicaId, last: Position) {
        let is_free = self.ballot.vote.as_ref().is_none_or(|it| it == from);
        if !is_free || last < self.log.last() {
            return;
        }
        self.role = Role::Follower;
        if self.ballot.vote.is_none() {
            self.ballot.vote = Some(from.clone());
            self.outbox.write_ballot(&self.ballot);
        }
        self.wait(now);
        self.outbox.promise(self.ballot.term, from, Promise::Vote);
    }

    pub(super) fn count_vote(&mut self, now: Duration, from: ReplicaId) {
        if let Role::Candidate { votes, .. } = &mut self.role {
            votes.insert(from);
            if self.log.configuration().reached(|it| votes.contains(it)) {
                self.lead(now);
            }
        }
    }

    /// Something is durable: of a candidate perhaps its own vote, of a leader its entries.
    pub(super) fn stored(&mut self, now: Duration) {
        match &self.role {
            Role::Candidate { ballot, votes }
                if *ballot <= self.outbox.durable() && !votes.contains(&self.me) =>
            {
                self.count_vote(now, self.me.clone());
            }
            Role::Leader(_) => self.count(),
            _ => {}
        }
    }
}
