//! [`StaleJournalDetector`]: detects a replica whose journal the Raft group has replaced.

use std::mem::take;

use bytes::Bytes;
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::raft::{Body, ImmediateMessage, Message, Raft};

/// The number of consecutive checks, one per second, that must see heartbeats for another replica
/// ID before this replica fails. A single delayed heartbeat cannot cause that many.
const CHECKS: u32 = 3;

/// Detects that this replica runs on a stale journal: the leader's heartbeats to this node carry
/// the replica ID of a different journal.
///
/// That happens when a node has rejoined with an empty journal and is then started on its previous
/// one. The replica would ignore the leader forever, while the group still counts the node as a
/// member.
#[derive(Debug, Default)]
pub(crate) struct StaleJournalDetector {
    is_other_addressed: bool,
    checks: u32,
}

impl StaleJournalDetector {
    /// Records whether `message` is a heartbeat addressed to another replica ID, a sign that this
    /// replica runs on a stale journal.
    pub(super) fn observe(&mut self, message: &Message<Bytes>, raft: &Raft<Bytes>) {
        let is_heartbeat = matches!(
            message.body,
            Body::Immediate(ImmediateMessage::Heartbeat(_))
        );
        self.is_other_addressed |= is_heartbeat && message.to != *raft.id();
    }

    /// Fails once the leader's heartbeats have addressed another replica ID in [`CHECKS`]
    /// consecutive calls, which means that this replica's journal is stale.
    pub(super) fn check(&mut self, raft: &Raft<Bytes>) -> ActorResult {
        let is_other_addressed = take(&mut self.is_other_addressed);

        // A new replica receives its predecessor's heartbeats until the change is committed.
        let is_replaced = is_other_addressed && raft.leader().is_none() && !raft.is_awaiting_join();
        self.checks = if is_replaced { self.checks + 1 } else { 0 };

        if self.checks < CHECKS {
            return Ok(());
        }

        Err(Failure::message(format!(
            "the leader expects a different journal on node {}: this one is an old copy, or was \
             replaced by an empty one; start this node with an empty journal to rejoin the log",
            raft.id().node
        )))
    }
}
