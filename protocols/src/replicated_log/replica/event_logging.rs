//! [`ReplicaLogger`]: log lines for the elections, membership changes and snapshots of a replica.

use std::sync::Arc;

use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, EntryId, Event};
use greenroom_resilience::logging;

/// Writes log lines with the group, node and term of one replica.
#[derive(Clone)]
pub(crate) struct ReplicaLogger {
    /// The name of the replicated log.
    pub(super) group: Arc<str>,
    node: NodeName,
    /// The replica's current term.
    pub(super) term: u64,
}

impl ReplicaLogger {
    pub(crate) fn new(group: &str, node: NodeName) -> Self {
        Self {
            group: group.into(),
            node,
            term: 0,
        }
    }

    /// Logs election results at INFO, and other events at DEBUG.
    pub(super) fn event(&self, event: &Event) {
        let Self { group, node, term } = self;
        match event {
            Event::BecameLeader(_) => logging::info!(%group, %node, term, "became Raft leader"),
            Event::SteppedDown(reason) => {
                logging::info!(%group, %node, term, ?reason, "stepped down as Raft leader");
            }
            Event::LeaderChanged(leader) => {
                logging::info!(%group, %node, term, leader = %leader.node, "Raft leader changed");
            }
            event => logging::debug!(%group, %node, term, ?event, "Raft event"),
        }
    }

    /// Logs a committed configuration, unless it is the intermediate step of joint consensus.
    pub(super) fn membership_changed(&self, entry: EntryId, configuration: &Configuration) {
        if configuration.is_joint() {
            return;
        }

        let members: Vec<_> = configuration
            .members()
            .map(|(id, kind)| format!("{}:{kind:?}", id.node))
            .collect();
        logging::info!(
            group = %self.group, node = %self.node, term = entry.term, index = entry.index,
            members = members.join(","), "Raft membership changed"
        );
    }

    pub(super) fn snapshot_taken(&self, index: u64, bytes: u64) {
        let Self { group, node, term } = self;
        logging::info!(%group, %node, term, index, bytes, "Raft snapshot taken");
    }

    pub(super) fn snapshot_installed(&self, index: u64) {
        let Self { group, node, term } = self;
        logging::info!(%group, %node, term, index, "Raft snapshot installed");
    }
}
