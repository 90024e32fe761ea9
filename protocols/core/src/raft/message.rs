//! [`Message`]: what one replica says to another.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::entry::{Entry, Position};
use super::replica::{LogId, ReplicaId};
use super::snapshot::Chunk;

/// What one replica says to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<C> {
    /// The log that it is about.
    pub log: LogId,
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
const MOST: u64 = 1 << 44;

impl<C> Message<C> {
    /// Whether there can be what it speaks of. Who speaks of anything else is broken, or means
    /// harm.
    pub(super) fn is_possible(&self) -> bool {
        let nothing = Position::default();
        let positions = match &self.body {
            Body::Statement(Statement::PreVote { last, .. })
            | Body::Promise(Promise::RequestVote { last, .. } | Promise::Stored { last, .. }) => {
                [*last, nothing]
            }
            Body::Statement(Statement::Append { prev, entries, .. }) => {
                [*prev, entries.last().map_or(nothing, |it| it.position)]
            }
            Body::Statement(Statement::Conflict { prev, hint }) => [*prev, *hint],
            Body::Statement(Statement::Chunk(chunk)) => [chunk.snapshot.last, nothing],
            _ => [nothing; 2],
        };
        let mut positions = positions.iter();
        self.term < MOST && positions.all(|it| it.term <= self.term && it.index < MOST)
    }
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<C> {
    /// Something that the sender may forget.
    Statement(Statement<C>),
    /// Something that the sender has to remember. It leaves the machine once what it rests on is
    /// in the journal.
    Promise(Promise),
}

/// What a replica may say at any time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Statement<C> {
    /// I hear no leader. Would you vote for me (thesis, 9.6)?
    PreVote {
        /// The number of the question.
        ask: u64,
        /// The last entry of the sender.
        last: Position,
    },
    /// I would: the answer to this question.
    PreVoteGranted(u64),
    /// These entries come after that position (thesis, 3.5).
    Append {
        /// What is before the first of them.
        prev: Position,
        /// The entries.
        entries: Vec<Arc<Entry<C>>>,
        /// Up to here all are committed.
        commit: u64,
    },
    /// I have not what was before those entries.
    Conflict {
        /// The position that was asked for.
        prev: Position,
        /// The last one at which both may agree.
        hint: Position,
    },
    /// I lead still.
    Heartbeat(Heartbeat),
    /// I have heard this heartbeat.
    Heard {
        /// Its number.
        round: u64,
        /// The last index that has come from this leader, in the journal or not.
        received: u64,
    },
    /// You lack entries that are gone here. This is a part of what they came to (thesis, 5.3).
    Chunk(Chunk),
    /// Lead: you have all that I have (thesis, 3.10). It is the so many-th time that I say so to
    /// anybody.
    TimeoutNow(u64),
    /// Your term is over: see mine.
    Outdated,
    /// I lead, and you don't keep this log.
    Stranger,
}

/// That a leader leads still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Counts those of this leader.
    pub round: u64,
    /// Up to here all are committed.
    pub commit: u64,
    /// Up to here the receiver is known to have all. If it has more, its word on that was lost.
    pub matched: u64,
    /// The term of the entry at `matched`, unless the leader has compacted it.
    pub matched_term: Option<u64>,
    /// The last transfer that nobody may go on with.
    pub revoked: u64,
}

/// What a replica has to remember, and so may say only once it is in its journal (thesis, 3.8).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Promise {
    /// I vote for myself in this term, and ask you to do so too (thesis, 3.4).
    RequestVote {
        /// The last entry of the sender.
        last: Position,
        /// The transfer by which the leader has asked for that, if it has.
        transfer: Option<u64>,
    },
    /// I vote for you in this term, and for nobody else.
    Vote,
    /// I have all that you have, up to this index.
    Appended(u64),
    /// I have so much of this snapshot.
    Stored {
        /// The last entry in it.
        last: Position,
        /// How many of its bytes.
        length: u64,
        /// Whether a part has come that is not the next one: what is before it was lost.
        has_gap: bool,
    },
}
