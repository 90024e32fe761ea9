//! Messages exchanged between Raft replicas.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::entry::{Entry, EntryId};
use super::id::{GroupId, ReplicaId};
use super::snapshot::SnapshotChunk;
use crate::Health;

/// A message from one Raft replica to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<C> {
    /// The Raft group that the message belongs to.
    pub group: GroupId,
    /// The replica that sent the message.
    pub from: ReplicaId,
    /// The replica that the message is addressed to.
    pub to: ReplicaId,
    /// The sender's current term.
    pub term: u64,
    /// The Raft request or response that the message carries.
    pub body: Body<C>,
}

/// The exclusive limit on received terms and indexes. No real log reaches it, and incrementing
/// values below it cannot overflow.
const MAX_TERM_OR_INDEX: u64 = 1 << 44;

impl<C> Message<C> {
    pub(super) fn has_evicted_entries(&self) -> bool {
        matches!(
            &self.body,
            Body::Immediate(ImmediateMessage::AppendEntries { entries, .. })
                if entries.iter().any(|entry| entry.is_evicted())
        )
    }

    /// Returns whether the entries in the message are complete, and its terms and indexes are
    /// plausible. Only a faulty or malicious peer sends others.
    pub(super) fn is_valid(&self) -> bool {
        let zero = EntryId::default();
        let ids = match &self.body {
            Body::Immediate(ImmediateMessage::PreVote {
                last_entry: last, ..
            })
            | Body::AfterPersist(
                PersistedMessage::RequestVote {
                    last_entry: last, ..
                }
                | PersistedMessage::InstallSnapshotResponse {
                    last_included: last,
                    ..
                },
            ) => [*last, zero],
            Body::Immediate(ImmediateMessage::AppendEntries { prev, entries, .. }) => {
                [*prev, entries.last().map_or(zero, |entry| entry.id)]
            }
            Body::Immediate(ImmediateMessage::AppendRejected { prev, hint }) => [*prev, *hint],
            Body::Immediate(ImmediateMessage::InstallSnapshot(chunk)) => {
                [chunk.snapshot.last_included, zero]
            }
            _ => [zero; 2],
        };

        self.term < MAX_TERM_OR_INDEX
            && !self.has_evicted_entries()
            && ids
                .iter()
                .all(|id| id.term <= self.term && id.index < MAX_TERM_OR_INDEX)
    }
}

/// The contents of a [`Message`], classified by whether it must wait for a journal write.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<C> {
    /// A message that does not wait for a journal write.
    Immediate(ImmediateMessage<C>),
    /// A message that is sent only after the state it depends on is durable.
    AfterPersist(PersistedMessage),
}

/// A message that can be sent without waiting for a journal write.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ImmediateMessage<C> {
    /// Asks whether the recipient would vote for the sender, whose election timeout has expired
    /// (thesis, 9.6).
    PreVote {
        /// The sender's pre-vote round, echoed in the response.
        round: u64,
        /// The ID of the sender's last log entry.
        last_entry: EntryId,
    },
    /// Grants the pre-vote with this round number.
    PreVoteGranted(u64),
    /// Replicates log entries from the leader to a follower (thesis, 3.5).
    AppendEntries {
        /// The ID of the entry that immediately precedes `entries`.
        prev: EntryId,
        /// The entries to append.
        entries: Vec<Arc<Entry<C>>>,
        /// The leader's commit index.
        leader_commit: u64,
    },
    /// Rejects an `AppendEntries` because the follower's log does not match at `prev`.
    AppendRejected {
        /// The entry that the rejected `AppendEntries` expected to precede its new entries.
        prev: EntryId,
        /// The follower's last entry at which the two logs may match.
        hint: EntryId,
    },
    /// Asserts the sender's leadership and carries its commit index.
    Heartbeat(Heartbeat),
    /// Acknowledges a heartbeat.
    HeartbeatResponse {
        /// The round of the acknowledged heartbeat.
        round: u64,
        /// The highest index received from the current leader, whether or not it is durable yet.
        received_index: u64,
        /// The follower's health, from which the leader chooses a successor.
        health: Health,
        /// The follower's [`election_timeout_min`](super::RaftConfig::election_timeout_min), for
        /// which it now ignores vote requests.
        election_timeout: Duration,
        /// Whether the follower's state is [damaged](super::Integrity).
        is_damaged: bool,
        /// The lowest index of a snapshot that can replace that state, if the follower wants one.
        repair_index: Option<u64>,
    },
    /// Sends a snapshot chunk to a follower that needs compacted entries (thesis, 5.3).
    InstallSnapshot(SnapshotChunk),
    /// Tells a caught-up follower to start an election at once (leadership transfer; thesis, 3.10).
    /// Carries the transfer's sequence number within the term.
    TimeoutNow(u64),
    /// Rejects a message from an earlier term, so that its sender learns the current one.
    StaleTerm,
    /// Tells a campaigning replica that it is not in the leader's committed configuration.
    NotAMember,
}

/// A heartbeat from the leader to one follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The heartbeat round, which increases within the leader's term.
    pub round: u64,
    /// The leader's commit index.
    pub leader_commit: u64,
    /// The highest index that the recipient is known to have persisted. A recipient that has more
    /// entries acknowledges them again, in case the first acknowledgment was lost.
    pub match_index: u64,
    /// The term of the entry at `match_index`, unless that is 0 or the leader has compacted it.
    pub match_term: Option<NonZeroU64>,
    /// The sequence number of the last aborted leadership transfer, or 0. Transfers up to this
    /// number must not trigger an election.
    pub revoked_transfer: u64,
    /// Whether the leader's state is [damaged](super::Integrity), so that it can repair no other.
    pub is_damaged: bool,
}

/// A message that is sent only after the hard state, entries or snapshot chunks that it depends on
/// are durable (thesis, 3.8).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PersistedMessage {
    /// Requests a vote for the sender, which has voted for itself in this term (thesis, 3.4).
    RequestVote {
        /// The ID of the candidate's last log entry.
        last_entry: EntryId,
        /// The sequence number of the leadership transfer that triggered the election, if any.
        transfer_seq: Option<u64>,
    },
    /// Grants the sender's only vote in this term to the recipient.
    VoteGranted,
    /// Confirms that the follower's log matches the leader's and is durable up to this index.
    AppendAccepted(u64),
    /// Reports how much of a snapshot the follower has persisted.
    InstallSnapshotResponse {
        /// The ID of the last entry included in the snapshot.
        last_included: EntryId,
        /// The number of bytes persisted, counted from the start of the snapshot.
        length: u64,
        /// Whether the snapshot chunk being answered started beyond the bytes received so far,
        /// which indicates that an earlier chunk was lost.
        has_gap: bool,
    },
}
