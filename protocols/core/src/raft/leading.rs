//! How a [`Raft`] leads: it takes commands, and sees to it that the others have them.

use std::sync::Arc;
use std::time::Duration;

use super::entry::{Entry, Payload, Position};
use super::leader::Leader;
use super::machine::{Raft, Timer};
use super::message::{Heartbeat, Statement};
use super::output::Event;
use super::progress::Progress;
use super::refusal::Refusal;
use super::replica::ReplicaId;
use super::role::Role;
use crate::Epoch;

impl<C> Raft<C> {
    /// It was elected.
    pub(super) fn lead(&mut self, now: Duration) {
        let first = self.log.last().index + 1;
        self.role = Role::Leader(Box::new(Leader::new(first, self.is_blind())));
        self.revoked = Some(0);
        self.meet_peers();
        self.leader = Some(self.me.clone());
        self.timers.cancel(&Timer::Election);
        self.timers.cancel(&Timer::Loyalty);
        let until = now.saturating_add(self.settings.election_max);
        self.timers.set(Timer::Quorum, until);
        let epoch = Epoch::of(self.id, self.ballot.term);
        self.outbox.event(Event::Elected(epoch));
        self.add(0, Payload::Blank);
        self.tick(now);
    }

    /// It is time for the next heartbeat, and to look whom something was lost for.
    pub(super) fn tick(&mut self, now: Duration) {
        let heartbeat = now.saturating_add(self.settings.heartbeat);
        self.timers.set(Timer::Heartbeat, heartbeat);
        if let Role::Leader(leader) = &mut self.role {
            leader.peers.values_mut().for_each(Progress::tick);
        }
        self.beat(now);
        self.promote();
    }

    /// Leads those that the configuration names, and nobody else.
    pub(super) fn meet_peers(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let configuration = self.log.configuration();
        let next = self.log.last().index + 1;
        leader
            .peers
            .retain(|it, _| configuration.duty(it).is_some());
        for (replica, _) in configuration.members() {
            if *replica != self.me && !leader.peers.contains_key(replica) {
                leader.peers.insert(replica.clone(), Progress::new(next));
            }
        }
    }

    /// Adds an entry to the log, and gives its index.
    pub(super) fn add(&mut self, bytes: u32, payload: Payload<C>) -> u64 {
        let position = Position {
            term: self.ballot.term,
            index: self.log.last().index + 1,
        };
        let entry = Arc::new(Entry {
            position,
            bytes,
            payload,
        });
        self.outbox.write_entry(Arc::clone(&entry));
        self.log.push(entry);
        position.index
    }

    /// Somebody wants a command in the log.
    pub(super) fn propose(&mut self, id: u64, bytes: u32, command: C) {
        let leader = match &self.role {
            Role::Leader(leader) if !leader.is_blind => leader,
            _ => return self.refuse_to_lead(id),
        };
        if let Some(transfer) = &leader.transfer {
            let why = Refusal::Transferring(transfer.to.clone());
            return self.outbox.refuse(id, why);
        }
        let (most, backlog) = (self.settings.command, self.settings.backlog);
        let waiting = leader.proposals.bytes;
        if bytes > most {
            return self.outbox.refuse(id, Refusal::TooLarge { bytes, most });
        }
        if waiting + bytes as usize > backlog {
            let (bytes, most) = (waiting, backlog);
            return self.outbox.refuse(id, Refusal::Busy { bytes, most });
        }
        let index = self.add(bytes, Payload::Command(command));
        let size = self.log.size(index);
        if let Role::Leader(leader) = &mut self.role {
            leader.proposals.add(index, id, size);
        }
    }

    /// Begins a round of heartbeats, and relies on it as long as its answers can tell that nobody
    /// else leads.
    pub(super) fn beat(&mut self, now: Duration) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.round += 1;
        let round = leader.round;
        for (peer, progress) in &leader.peers {
            let heartbeat = Statement::Heartbeat(Heartbeat {
                round,
                commit: self.commit,
                matched: progress.matched,
                matched_term: self.log.term(progress.matched),
                revoked: self.revoked.unwrap_or_default(),
            });
            self.outbox.say(self.ballot.term, peer, heartbeat);
        }
        let until = now.saturating_add(self.settings.election_max);
        self.timers.set(Timer::Round(round), until);
        self.confirm(now);
    }

    /// Looks which heartbeats a majority has heard. From when the last of them was sent, nobody
    /// else can be elected for a while (thesis, 6.4.1), and who has heard of no majority for longer
    /// gives up (thesis, 6.2).
    fn confirm(&mut self, now: Duration) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let heard = |replica: &ReplicaId| match leader.peers.get(replica) {
            Some(progress) => progress.heard,
            None if *replica == self.me => leader.round,
            None => 0,
        };
        let round = self.log.configuration().reached(heard);
        if round <= leader.confirmed {
            return;
        }
        if let Some(until) = self.timers.get(&Timer::Round(round)) {
            self.timers.set(Timer::Quorum, until);
            let lease = until + self.settings.lease() - self.settings.election_max;
            if lease > now && leader.can_lease(round) {
                self.timers.set(Timer::Lease, lease);
                self.outbox.event(Event::Leased(lease));
            }
        }
        for round in leader.confirmed..=round {
            self.timers.cancel(&Timer::Round(round));
        }
        leader.confirmed = round;
        leader.reads.confirmed(round);
    }

    /// Somebody wants to read. What was committed by now has to be applied by then, and that nobody
    /// else led by now is told by the next round of heartbeats (thesis, 6.4), or by the lease
    /// (6.4.1).
    pub(super) fn read(&mut self, now: Duration, id: u64) {
        if let Role::Leader(leader) = &mut self.role
            && !leader.is_blind
        {
            let index = self.commit.max(leader.first);
            let lease = self.timers.get(&Timer::Lease);
            let is_leased = self.settings.lease_reads && lease.is_some_and(|until| now < until);
            let round = (!is_leased).then_some(leader.round + 1);
            leader.reads.add(id, round, index);
        } else {
            self.refuse_to_lead(id);
        }
    }

    /// Somebody else is to be asked, if it is known whom: a witness leads for a moment only.
    fn refuse_to_lead(&mut self, id: u64) {
        let leader = self.leader.clone().filter(|leader| *leader != self.me);
        self.outbox.refuse(id, Refusal::NotLeader(leader));
    }

    /// Does what a leader has to do by now. While a round is on its way for those who want to read,
    /// the next one waits, and takes all that come meanwhile.
    pub(super) fn lead_on(&mut self, now: Duration) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let wanted = leader.reads.round();
        if leader.confirmed == leader.round && wanted.is_some_and(|it| it > leader.round) {
            self.beat(now);
        }
        self.go_on_changing();
        self.retire(now);
        self.hand_over(now);
    }

    /// Sends the others what they don't have: several messages, one after the other, without
    /// waiting for answers (thesis, 10.2.2), and while it is written to the own journal (thesis,
    /// 10.2.1). What that has no time for yet can wait: nobody is answered before it is there, and
    /// so the others get in one message what is one write.
    pub(super) fn replicate(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let last = match leader.transfer {
            None => self.outbox.begun(self.settings.writes),
            // Who takes over needs all, however slow the disk is here.
            Some(_) => self.log.last().index,
        };
        let term = self.ballot.term;
        let mut behind = Vec::new();
        for (peer, progress) in &mut leader.peers {
            while progress.is_due(last, self.settings.pipeline) {
                let Some(prev) = self.log.position(progress.next - 1) else {
                    behind.push(peer.clone());
                    break;
                };
                let entries = self.log.range(progress.next, last, self.settings.batch);
                progress.sent(prev.index + entries.len() as u64);
                let append = Statement::Append {
                    prev,
                    entries,
                    commit: self.commit,
                };
                self.outbox.say(term, peer, append);
            }
        }
        // What these lack is gone.
        behind.iter().for_each(|peer| self.send_snapshot(peer));
    }

    /// A replica has all up to this index in its journal.
    pub(super) fn appended(&mut self, from: &ReplicaId, index: u64) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
        {
            progress.appended(index.min(self.log.last().index));
            self.count();
        }
    }

    /// What a majority has is committed, if it is of this term (thesis, 3.6.2).
    pub(super) fn count(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let matched = |replica: &ReplicaId| match leader.peers.get(replica) {
            Some(progress) => progress.matched,
            None if *replica == self.me => self.outbox.stored(),
            None => 0,
        };
        let index = self.log.configuration().reached(matched);
        if index > self.commit && self.log.term(index) == Some(self.ballot.term) {
            self.commit = index;
        }
    }

    /// A replica has something else there. Both look for the last entry that they can have in
    /// common, a whole term at a time (thesis, 3.5).
    pub(super) fn back_up(&mut self, from: &ReplicaId, prev: Position, hint: Position) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
            && progress.can_refuse(prev.index)
        {
            progress.back_up(self.log.at_most(hint).index);
        }
    }

    /// A replica has heard a heartbeat.
    pub(super) fn heard(&mut self, now: Duration, from: &ReplicaId, round: u64, received: u64) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
        {
            progress.heard(round.min(leader.round), received);
            self.confirm(now);
        }
    }
}
