//! What must hold for a [`ReplicaHost`] once it has handled the outputs of its Raft core.

use super::io::ReplicaHost;

impl ReplicaHost {
    /// Checks the invariants in a build with debug assertions, which each simulation is.
    pub(super) fn assert_invariants(&self) {
        debug_assert!(
            self.queued_reads.is_empty() || self.read_index_in_flight,
            "a follower's read waits only for the answer of the leader"
        );

        // A damaged state takes no entries, and a snapshot replaces it at any index.
        if self.repair.is_state_lost() {
            return;
        }
        debug_assert!(
            self.applied_index <= self.committed_index,
            "only committed entries are applied"
        );

        if self.state_machine.is_some() {
            debug_assert!(
                !self.snapshots.is_restoring && self.snapshots.deferred.is_empty(),
                "outputs wait only while the state machine is away"
            );
            debug_assert_eq!(
                self.applied_index, self.committed_index,
                "a state machine that is present has all committed entries"
            );
            debug_assert!(
                self.pending
                    .first_awaited_index()
                    .is_none_or(|index| index > self.applied_index),
                "a read waits only for an entry that is not applied"
            );
        }
    }
}
