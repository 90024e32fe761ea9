//! How a [`Raft`] follows a leader.

use std::sync::Arc;
use std::time::Duration;

use super::entry::{Entry, Position};
use super::machine::Raft;
use super::message::{Heartbeat, Promise, Statement};
use super::output::{Event, Failure};
use super::replica::ReplicaId;
use super::role::Role;

impl<C> Raft<C> {
    /// The leader of this term was heard. False if there are two, which can't be.
    pub(super) fn follow(&mut self, now: Duration, from: &ReplicaId) -> bool {
        match &self.leader {
            Some(leader) if leader == from => {}
            Some(_) => {
                self.fence(Failure::Contradiction(from.clone()));
                return false;
            }
            None => {
                self.role = Role::Follower;
                self.leader = Some(from.clone());
                self.outbox.event(Event::Following(from.clone()));
            }
        }
        self.stay_loyal(now);
        true
    }

    /// The leader has entries for this replica (thesis, 3.5).
    pub(super) fn append(
        &mut self,
        now: Duration,
        from: ReplicaId,
        prev: Position,
        entries: Vec<Arc<Entry<C>>>,
        commit: u64,
    ) {
        if !is_sequence(prev, &entries) || !self.follow(now, &from) {
            return;
        }
        let known = self.log.base().index;
        // What is before the base is committed, so the leader has the same there.
        if prev.index >= known && self.log.term(prev.index) != Some(prev.term) {
            let hint = self.log.at_most(prev);
            self.say(&from, Statement::Conflict { prev, hint });
            return;
        }
        let last = prev.index + entries.len() as u64;
        for entry in entries {
            let Position { term, index } = entry.position;
            if index < known || self.log.term(index) == Some(term) {
                continue;
            }
            if index <= self.commit.max(known) {
                return self.fence(Failure::Contradiction(from));
            }
            self.log.truncate(index);
            self.outbox.write_entry(Arc::clone(&entry));
            self.log.push(entry);
        }
        self.received = self.received.max(last);
        self.commit = self.commit.max(commit.min(last));
        let promise = Promise::Appended(last);
        self.outbox.promise(self.ballot.term, &from, promise);
    }

    /// Returns whether the log lacks the last entry that this replica acknowledged to the leader. An
    /// old copy of the log can be long enough and yet hold uncommitted entries of an earlier term.
    fn has_lost_entries(&self, heartbeat: &Heartbeat) -> bool {
        let terms = self.log.term(heartbeat.matched).zip(heartbeat.matched_term);
        heartbeat.matched > self.log.last().index
            || terms.is_some_and(|(own, leader)| own != leader)
    }

    /// The leader leads still.
    pub(super) fn heartbeat(&mut self, now: Duration, from: &ReplicaId, heartbeat: &Heartbeat) {
        if !self.follow(now, from) {
            return;
        }
        if self.has_lost_entries(heartbeat) {
            return self.fence(Failure::RolledBack(heartbeat.matched));
        }
        // Entries acknowledged before a restart count only if their term could be verified.
        if heartbeat.matched_term.is_some() {
            self.received = self.received.max(heartbeat.matched);
        }
        let (round, received) = (heartbeat.round, self.received);
        self.revoked = self.revoked.max(Some(heartbeat.revoked));
        self.commit = self.commit.max(heartbeat.commit.min(received));
        self.say(from, Statement::Heard { round, received });
        if received > heartbeat.matched {
            let promise = Promise::Appended(received);
            self.outbox.promise(self.ballot.term, from, promise);
        }
    }
}

/// Whether these entries can come after that position.
fn is_sequence<C>(prev: Position, entries: &[Arc<Entry<C>>]) -> bool {
    let mut last = prev;
    entries.iter().all(|entry| {
        let follows = entry.position.index == last.index + 1 && entry.position.term >= last.term;
        last = entry.position;
        follows
    })
}
