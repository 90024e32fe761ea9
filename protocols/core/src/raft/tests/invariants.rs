//! [`Invariants`]: what has to hold of all replicas after every step.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::oracle::Oracle;
use super::peer::{Command, Peer};
use super::*;
use crate::raft::role::Role;

/// What was seen of all replicas so far, which nothing later may contradict.
#[derive(Default)]
pub(super) struct Invariants {
    /// Who has led in which term.
    leaders: BTreeMap<u64, ReplicaId>,
    /// Each entry that was ever in a log, with the term of the one before it.
    entries: BTreeMap<EntryId, (u64, Payload<Command>)>,
    /// What is committed, from the first index on.
    committed: Vec<CommitRecord>,
    /// What was seen of each replica last.
    observed: BTreeMap<ReplicaId, ObservedState>,
    /// What clients have to be told.
    pub(super) oracle: Oracle,
}

struct CommitRecord {
    /// Of the entry.
    term: u64,
    /// In which it was seen to be committed.
    commit_term: u64,
    /// Who keeps the log there.
    members: Arc<Configuration>,
}

#[derive(Default)]
struct ObservedState {
    boot_count: u32,
    term: u64,
    commit_index: u64,
    /// The last index in its journal.
    persisted_index: u64,
    terms: Vec<u64>,
    leader_term: Option<u64>,
}

impl Invariants {
    /// Checks a replica that has made a step.
    pub(super) fn check(&mut self, peer: &Peer) {
        let Some((raft, disk)) = &peer.replica else {
            return;
        };
        let compacted_index = raft.log.compacted().index;
        let mut observed = self.observed.remove(&raft.local_id).unwrap_or_default();
        if observed.boot_count != peer.boot_count {
            // What was not in its journal may be gone.
            observed = ObservedState::default();
        }
        assert!(raft.term() >= observed.term && raft.commit_index >= observed.commit_index);
        let leader_term = matches!(raft.role, Role::Leader(_)).then_some(raft.term());
        if let Some(term) = leader_term {
            // Election safety: one leader for each term.
            let leader = self
                .leaders
                .entry(term)
                .or_insert_with(|| raft.local_id.clone());
            assert_eq!(*leader, raft.local_id, "two lead in term {term}");
            if observed.leader_term == leader_term {
                // A leader only appends: if its last entry is the same, so are all before it.
                let (last_index, term) =
                    (observed.terms.len() as u64, observed.terms.last().copied());
                let is_append_only =
                    last_index <= compacted_index || raft.log.term(last_index) == term;
                assert!(is_append_only, "a leader has changed its log");
            } else {
                self.check_leader_completeness(raft);
            }
        }
        self.check_log_matching(raft, &mut observed);
        assert!(
            raft.applied_index <= raft.commit_index
                && raft.commit_index <= raft.last_entry_id().index
        );
        assert!(
            compacted_index <= raft.commit_index,
            "only what is committed is compacted"
        );
        let persisted_index = raft.outputs.persisted_index();
        let on_disk = disk.contents.state.entry_id(persisted_index);
        assert!(
            persisted_index < compacted_index || on_disk == raft.log.entry_id(persisted_index),
            "its journal"
        );
        let previous_commit = std::mem::replace(&mut observed.commit_index, raft.commit_index);
        (observed.boot_count, observed.leader_term) = (peer.boot_count, leader_term);
        (observed.term, observed.persisted_index) = (raft.term(), persisted_index);
        self.observed.insert(raft.local_id.clone(), observed);
        self.check_committed_on_quorum(raft);
        for index in previous_commit.max(compacted_index.saturating_sub(1)) + 1..=raft.commit_index
        {
            // State machine safety: all apply the same, also if it comes in a snapshot.
            let committed = &self.committed[index as usize - 1];
            assert_eq!(raft.log.term(index), Some(committed.term), "at {index}");
            // Who has joined knows no members before its log names some.
            let members = raft.log.configuration_at(index);
            let is_known = members.members().next().is_some();
            assert!(!is_known || *members == committed.members, "members");
        }
    }

    /// Leader completeness: who is elected has all that was committed in the terms before.
    fn check_leader_completeness(&self, raft: &Raft<Command>) {
        let compacted_index = raft.log.compacted().index;
        for (offset, committed) in self
            .committed
            .iter()
            .enumerate()
            .skip(compacted_index as usize)
        {
            let has_entry = raft.log.term(offset as u64 + 1) == Some(committed.term);
            let is_earlier_term = committed.commit_term < raft.term();
            assert!(has_entry || !is_earlier_term, "a leader lacks {offset} + 1");
        }
    }

    /// Log matching: an entry of the same index and term is the same, and so are all before it.
    fn check_log_matching(&mut self, raft: &Raft<Command>, observed: &mut ObservedState) {
        let (compacted, last_index) = (raft.log.compacted(), raft.last_entry_id().index);
        // What is before an entry that was there already was checked with it.
        let is_checked = |index: u64| {
            let term = observed.terms.get(index as usize - 1);
            term.is_some_and(|term| raft.log.term(index) == Some(*term))
        };
        let mut from = last_index;
        while from > compacted.index && !is_checked(from) {
            from -= 1;
        }
        observed.terms.resize(from as usize, compacted.term);
        for entry in raft.log.range(from + 1, last_index, usize::MAX) {
            let index = entry.id.index;
            let prev_term = raft.log.term(index - 1).expect("it is there");
            let actual = (prev_term, entry.payload.clone());
            let recorded = self.entries.entry(entry.id);
            let recorded = recorded.or_insert_with(|| actual.clone());
            assert_eq!(*recorded, actual, "two logs differ at {:?}", entry.id);
            observed.terms.push(entry.id.term);
        }
    }

    /// What is committed for the first time lies in the journals of a quorum, or did before one was
    /// lost.
    fn check_committed_on_quorum(&mut self, raft: &Raft<Command>) {
        for index in self.committed.len() as u64 + 1..=raft.commit_index {
            let term = raft.log.term(index).expect("it is there");
            let has_entry = |replica: &ReplicaId| {
                let observed = self.observed.get(replica);
                let persisted = observed.filter(|observed| observed.persisted_index >= index);
                persisted.is_some_and(|observed| observed.terms[index as usize - 1] == term)
            };
            let configuration = raft.log.configuration();
            assert!(
                configuration.quorum_value(has_entry),
                "{index} is not on a quorum"
            );
            let (_, payload) = &self.entries[&EntryId { term, index }];
            self.oracle.commit(payload);
            self.committed.push(CommitRecord {
                term,
                commit_term: raft.term(),
                members: Arc::clone(raft.log.configuration_at(index)),
            });
        }
    }
}
