//! The Raft safety invariants, checked after every simulation step.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::oracle::Oracle;
use super::peer::{Command, Peer};
use super::*;
use crate::raft::role::Role;

/// The observed history of all replicas, against which each new state is checked.
#[derive(Default)]
pub(super) struct Invariants {
    /// The leader of each term.
    leaders: BTreeMap<u64, ReplicaId>,
    /// Every entry ever seen in a log, with the term of its predecessor.
    entries: BTreeMap<EntryId, (u64, Payload<Command>)>,
    /// The committed entries, starting at index 1.
    committed: Vec<CommitRecord>,
    /// The last observed state of each replica.
    observed: BTreeMap<ReplicaId, ObservedState>,
    /// The reference model for client responses.
    pub(super) oracle: Oracle,
}

struct CommitRecord {
    /// The term of the entry.
    term: u64,
    /// The term in which the entry was first observed to be committed.
    commit_term: u64,
    /// The membership as of this entry.
    members: Arc<Configuration>,
}

#[derive(Default)]
struct ObservedState {
    boot_count: u32,
    term: u64,
    commit_index: u64,
    /// The highest durable log index.
    persisted_index: u64,
    terms: Vec<u64>,
    leader_term: Option<u64>,
}

impl Invariants {
    /// Checks all invariants after `peer` has taken a step.
    pub(super) fn check(&mut self, peer: &Peer) {
        let Some((raft, disk)) = &peer.replica else {
            return;
        };

        let compacted_index = raft.log.compacted().index;
        let mut observed = self.observed.remove(&raft.local_id).unwrap_or_default();
        if observed.boot_count != peer.boot_count {
            // A restart may lose any state that was not persisted.
            observed = ObservedState::default();
        }

        assert!(raft.term() >= observed.term && raft.commit_index >= observed.commit_index);
        let leader_term = matches!(raft.role, Role::Leader(_)).then_some(raft.term());
        if let Some(term) = leader_term {
            // Election safety: at most one leader per term.
            let leader = self
                .leaders
                .entry(term)
                .or_insert_with(|| raft.local_id.clone());
            assert_eq!(*leader, raft.local_id, "term {term} must have one leader");

            if observed.leader_term == leader_term {
                // Leader append-only: if the previous last entry is intact, so are earlier ones.
                let last_index = observed.terms.len() as u64;
                let term = observed.terms.last().copied();
                let is_append_only =
                    last_index <= compacted_index || raft.log.term(last_index) == term;
                assert!(is_append_only, "a leader must only append to its log");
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
            "only committed entries may be compacted"
        );

        let persisted_index = raft.outputs.persisted_index();
        let on_disk = disk.contents.state.entry_id(persisted_index);
        assert!(
            persisted_index < compacted_index || on_disk == raft.log.entry_id(persisted_index),
            "the journal must match the log at the persisted index"
        );

        let previous_commit = std::mem::replace(&mut observed.commit_index, raft.commit_index);
        observed.boot_count = peer.boot_count;
        observed.leader_term = leader_term;
        observed.term = raft.term();
        observed.persisted_index = persisted_index;
        self.observed.insert(raft.local_id.clone(), observed);
        self.check_committed_on_quorum(raft);

        for index in previous_commit.max(compacted_index.saturating_sub(1)) + 1..=raft.commit_index
        {
            // State machine safety: all replicas apply the same entries, even through snapshots.
            let committed = &self.committed[index as usize - 1];
            assert_eq!(raft.log.term(index), Some(committed.term), "index {index}");

            // A joining replica has no configuration until its log contains one.
            let members = raft.log.configuration_at(index);
            let is_known = members.members().next().is_some();
            assert!(
                !is_known || *members == committed.members,
                "replicas must agree on the committed membership"
            );
        }
    }

    /// Checks leader completeness: a new leader has every entry committed in earlier terms.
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
            assert!(
                has_entry || !is_earlier_term,
                "a new leader must have the committed entry at offset {offset}"
            );
        }
    }

    /// Checks log matching: entries with the same index and term are identical, as are all entries
    /// before them.
    fn check_log_matching(&mut self, raft: &Raft<Command>, observed: &mut ObservedState) {
        let compacted = raft.log.compacted();
        let last_index = raft.last_entry_id().index;

        // The predecessors of a previously observed entry were checked along with it.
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
            let prev_term = raft.log.term(index - 1).expect("the log is contiguous");
            let actual = (prev_term, entry.payload.clone());
            let recorded = self.entries.entry(entry.id);
            let recorded = recorded.or_insert_with(|| actual.clone());
            assert_eq!(*recorded, actual, "logs must match at {:?}", entry.id);

            observed.terms.push(entry.id.term);
        }
    }

    /// Checks that each newly committed entry was persisted by a quorum, counting journals that
    /// have since been lost.
    fn check_committed_on_quorum(&mut self, raft: &Raft<Command>) {
        for index in self.committed.len() as u64 + 1..=raft.commit_index {
            let term = raft.log.term(index).expect("the entry is in the log");
            let has_entry = |replica: &ReplicaId| {
                let observed = self.observed.get(replica);
                let persisted = observed.filter(|observed| observed.persisted_index >= index);
                persisted.is_some_and(|observed| observed.terms[index as usize - 1] == term)
            };
            let configuration = raft.log.configuration();
            assert!(
                configuration.quorum_value(has_entry),
                "committed entry {index} must be persisted by a quorum"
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
