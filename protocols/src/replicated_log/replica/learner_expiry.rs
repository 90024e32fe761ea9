//! [`LearnerExpiry`]: removes the learners that have gone away.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, MemberKind, Raft};

/// The state behind
/// [`learner_timeout`](crate::replicated_log::ReplicatedLogBuilder::learner_timeout).
#[derive(Debug)]
pub(crate) struct LearnerExpiry {
    timeout_ticks: u64,
    /// For how many ticks this leader has had no connection to each learner that lacks one.
    absent_ticks: BTreeMap<NodeName, u64>,
    /// Whether this replica has received a Raft message since the previous tick.
    pub(super) has_received: bool,
}

impl LearnerExpiry {
    pub(crate) const fn new(timeout: Duration) -> Self {
        Self {
            timeout_ticks: timeout.as_secs(),
            absent_ticks: BTreeMap::new(),
            has_received: false,
        }
    }

    /// Counts one second. Returns the members that remain, if this leader must remove a learner.
    pub(super) fn tick(
        &mut self,
        raft: &Raft<Bytes>,
        is_connected: impl Fn(&NodeName) -> bool,
    ) -> Option<Configuration> {
        let current = raft.configuration();
        let previous = std::mem::take(&mut self.absent_ticks);

        if !raft.is_leader() {
            return None;
        }

        for (replica, kind) in current.members() {
            let node = &replica.node;
            if kind == MemberKind::Learner && replica != raft.id() && !is_connected(node) {
                let ticks = previous.get(node).map_or(0, |ticks| ticks + 1);
                self.absent_ticks.insert(node.clone(), ticks);
            }
        }

        let has_expired = |node: &NodeName| {
            self.absent_ticks
                .get(node)
                .is_some_and(|ticks| *ticks >= self.timeout_ticks)
        };
        if current.is_joint() || !self.absent_ticks.keys().any(has_expired) {
            return None;
        }

        let remaining = current
            .members()
            .filter(|(replica, _)| !has_expired(&replica.node));
        Configuration::new(remaining.map(|(replica, kind)| (replica.clone(), kind))).ok()
    }
}
