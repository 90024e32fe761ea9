//! Changes of the roster, and pruning of the replicas that have ended.
//!
//! # Design
//!
//! Pruning needs no leader and no agreement. Each value carries the set of replicas that were
//! pruned from it, and a merge first prunes both sides with the union of their sets. Any order of
//! pruning and merging therefore converges, counts nothing twice and restores nothing that was
//! removed.
//!
//! Pruning would discard the updates of a replica that the pruning node does not have. That node
//! therefore first fetches the updates of every node in the roster, so an unreachable node
//! postpones pruning.

use greenroom_machine::NodeName;

use super::machine::Replicator;
use super::message::Bytes;
use super::requests::{Awaits, CrdtConsistency};
use super::roster::{Generation, Roster};
use super::value::Value;
use crate::crdt::{CrdtReplicaId, Pruned};

/// An attempt to prune, which waits for the updates of all nodes.
pub(super) struct PruningRound {
    sync: u64,
    /// Only replicas that had ended by this Unix time are pruned.
    cutoff: u64,
    /// The roster at the start. A node that has joined since may hold updates that this attempt
    /// does not fetch.
    roster: Roster,
}

impl PruningRound {
    fn has_ended(&self, replica: &CrdtReplicaId) -> bool {
        match self.roster.0.get(replica.node()) {
            Some(latest) => replica.started() < latest.started && latest.started < self.cutoff,
            None => replica.started() < self.cutoff,
        }
    }
}

impl<K: Clone + Ord, T: Value> Replicator<K, T> {
    const fn cutoff(&self) -> u64 {
        let delay = self.config.prune_after.as_millis() as u64;
        self.unix_millis().saturating_sub(delay)
    }

    const fn own_generation(&self) -> Generation {
        Generation {
            started: self.replica.started(),
            removed_at: None,
        }
    }

    /// Enters this node's identity into the roster, and replicates the roster.
    pub(super) fn announce(&mut self) {
        let node = self.replica.node().clone();
        let generation = self.own_generation();
        self.roster.0.insert(node, generation);
        self.append(self.encode_roster(), None);
    }

    /// Continues under a new identity, because the other nodes consider the current one ended.
    fn rejoin(&mut self, earliest: u64) {
        self.replica = self.replica.successor(earliest.max(self.unix_millis()));
        self.stats.rejoins += 1;
        self.announce();
    }

    pub(super) fn merge_roster(&mut self, roster: &Roster, bytes: Bytes, origin: Option<u64>) {
        if self.roster.merge(roster, self.cutoff()) {
            self.append(bytes, origin);
        }

        match roster.0.get(self.replica.node()) {
            Some(known) if *known > self.own_generation() => {
                self.rejoin(known.started.saturating_add(1));
            }
            Some(_) => {}
            // The sender may have removed and forgotten this node.
            None => self.announce(),
        }
    }

    pub(super) fn remove_node(&mut self, node: &NodeName) {
        let now = self.unix_millis();
        if let Some(generation) = self.roster.0.get_mut(node)
            && generation.removed_at.is_none()
            && node != self.replica.node()
        {
            generation.removed_at = Some(now);
            self.announce();
        }
    }

    pub(super) fn start_pruning(&mut self) {
        if self.now < self.next_pruning {
            return;
        }

        self.next_pruning = self.now + self.config.prune_after / 2;

        let cutoff = self.cutoff();
        let roster = &mut self.roster.0;
        roster.retain(|_, generation| !generation.is_removed_before(cutoff));
        self.peers
            .retain(|node, _| roster.contains_key(node) || self.members.contains(node));

        let round = PruningRound {
            sync: self.last_sync + 1,
            cutoff,
            roster: self.roster.clone(),
        };

        let has_work = self
            .entries
            .values()
            .flat_map(|entry| entry.value.replicas())
            .any(|(id, is_prunable)| is_prunable && round.has_ended(&id));
        if has_work {
            self.last_sync += 1;
        }
        self.pruning = has_work.then_some(round);
    }

    pub(super) fn finish_pruning(&mut self) {
        let Some(sync) = self.pruning.as_ref().map(|round| round.sync) else {
            return;
        };

        let has_all_updates = self
            .quorum(CrdtConsistency::All, Awaits::Sync(sync))
            .is_ok();
        let Some(round) = self.pruning.take_if(|_| has_all_updates) else {
            return;
        };

        let is_listed = |node| round.roster.0.contains_key(node);
        if round.roster != self.roster || !self.members.iter().all(is_listed) {
            return;
        }

        let mut changes = Vec::new();
        for (key, entry) in &self.entries {
            let mut prune = Vec::new();
            let mut keep = Vec::new();
            for (replica, is_prunable) in entry.value.replicas() {
                if is_prunable && round.has_ended(&replica) {
                    prune.push(replica);
                } else {
                    keep.push(replica);
                }
            }

            if !prune.is_empty() {
                let pruned = entry.pruned.with(&prune, &keep, round.roster.0.keys());
                changes.push((key.clone(), pruned));
            }
        }

        for (key, pruned) in changes {
            if self.prune_key(&key, &pruned) {
                self.log_pruned(&key);
            }
        }
    }

    /// Adds `pruned` to the pruned replicas of `key`, and returns whether there are more of them.
    pub(super) fn prune_key(&mut self, key: &K, pruned: &Pruned) -> bool {
        if pruned.is_empty() {
            return false;
        }

        let entry = self.entries.entry(key.clone()).or_default();
        let union = entry.pruned.union(pruned);
        if union == entry.pruned {
            return false;
        }

        let mut replicas = entry.value.replicas();
        replicas.retain(|(replica, _)| union.contains(replica));
        replicas.sort();
        replicas.dedup();
        self.stats.pruned += replicas.len() as u64;
        entry.value.prune(&union);

        let floor = union.floor(self.replica.node());
        entry.pruned = union;

        // Rejoin even if this identity is exempt from pruning, because the next one must be above
        // the floor.
        if self.replica.started() < floor {
            self.rejoin(floor);
        }

        true
    }

    /// Replicates the whole value of `key`. What pruning adds to the base of a counter depends on
    /// the local state, so no delta describes it.
    pub(super) fn log_pruned(&mut self, key: &K) {
        match self.encode_value(key) {
            Ok(record) => self.log_change(key, record, None),
            Err(error) => self.report(error),
        }
    }
}
