//! [`Message`]: what one replica says to another.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::entry::{Entry, EntryId};
use super::id::{GroupId, ReplicaId};
use super::snapshot::SnapshotChunk;

/// What one replica says to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<C> {
    /// The log that it is about.
    pub group: GroupId,
    /// Who says it.
    pub from: ReplicaId,
    /// To whom.
    pub to: ReplicaId,
    /// The term of the sender.
    pub term: u64,
    /// What it says.
    pub body: Body<C>,
}

/// More entries and terms than there will ever be. Up to here numbers can be counted on from.
const MAX_TERM_OR_INDEX: u64 = 1 << 44;

impl<C> Message<C> {
    /// Whether there can be what it speaks of. Who speaks of anything else is broken, or means
    /// harm.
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
        let mut ids = ids.iter();
        self.term < MAX_TERM_OR_INDEX
            && ids.all(|id| id.term <= self.term && id.index < MAX_TERM_OR_INDEX)
    }
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<C> {
    /// Something that the sender may forget.
    Immediate(ImmediateMessage<C>),
    /// Something that the sender has to remember. It leaves the machine once what it rests on is
    /// in the journal.
    AfterPersist(PersistedMessage),
}

/// What a replica may say at any time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ImmediateMessage<C> {
    /// I hear no leader. Would you vote for me (thesis, 9.6)?
    PreVote {
        /// The number of the question.
        round: u64,
        /// The last entry of the sender.
        last_entry: EntryId,
    },
    /// I would: the answer to this question.
    PreVoteGranted(u64),
    /// These entries come after that position (thesis, 3.5).
    AppendEntries {
        /// What is before the first of them.
        prev: EntryId,
        /// The entries.
        entries: Vec<Arc<Entry<C>>>,
        /// Up to here all are committed.
        leader_commit: u64,
    },
    /// I have not what was before those entries.
    AppendRejected {
        /// The position that was asked for.
        prev: EntryId,
        /// The last one at which both may agree.
        hint: EntryId,
    },
    /// I lead still.
    Heartbeat(Heartbeat),
    /// I have heard this heartbeat.
    HeartbeatResponse {
        /// Its number.
        round: u64,
        /// The last index that has come from this leader, in the journal or not.
        received_index: u64,
    },
    /// You lack entries that are gone here. This is a part of what they came to (thesis, 5.3).
    InstallSnapshot(SnapshotChunk),
    /// Lead: you have all that I have (thesis, 3.10). It is the so many-th time that I say so to
    /// anybody.
    TimeoutNow(u64),
    /// Your term is over: see mine.
    StaleTerm,
    /// I lead, and you don't keep this log.
    NotAMember,
}

/// That a leader leads still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Counts those of this leader.
    pub round: u64,
    /// Up to here all are committed.
    pub leader_commit: u64,
    /// Up to here the receiver is known to have all. If it has more, its word on that was lost.
    pub match_index: u64,
    /// The term of the entry at `matched`, unless the leader has compacted it.
    pub match_term: Option<u64>,
    /// The last transfer that nobody may go on with.
    pub revoked_transfer: u64,
}

/// What a replica has to remember, and so may say only once it is in its journal (thesis, 3.8).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PersistedMessage {
    /// I vote for myself in this term, and ask you to do so too (thesis, 3.4).
    RequestVote {
        /// The last entry of the sender.
        last_entry: EntryId,
        /// The transfer by which the leader has asked for that, if it has.
        transfer_seq: Option<u64>,
    },
    /// I vote for you in this term, and for nobody else.
    VoteGranted,
    /// I have all that you have, up to this index.
    AppendAccepted(u64),
    /// I have so much of this snapshot.
    InstallSnapshotResponse {
        /// The last entry in it.
        last_included: EntryId,
        /// How many of its bytes.
        length: u64,
        /// Whether a part has come that is not the next one: what is before it was lost.
        has_gap: bool,
    },
}
