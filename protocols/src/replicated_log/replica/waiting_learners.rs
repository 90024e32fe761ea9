//! [`WaitingLearners`]: lets one membership change admit many learners.

use std::collections::BTreeMap;
use std::mem::take;

use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::ReplicaId;

/// The learners that have asked this leader to join during another membership change.
#[derive(Debug, Default)]
pub(crate) struct WaitingLearners {
    term: u64,
    by_node: BTreeMap<NodeName, ReplicaId>,
}

impl WaitingLearners {
    pub(super) fn add(&mut self, term: u64, learner: ReplicaId) {
        self.enter_term(term);
        self.by_node.insert(learner.node.clone(), learner);
    }

    pub(super) fn take(&mut self, term: u64) -> BTreeMap<NodeName, ReplicaId> {
        self.enter_term(term);
        take(&mut self.by_node)
    }

    /// Forgets the requests of earlier terms. Another leader may since have admitted newer replicas
    /// of their nodes, which they would replace.
    fn enter_term(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.by_node.clear();
        }
    }
}
