//! Messages between coordinators and participants.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::transaction::{Decision, Presumption, TransactionId, Vote};

/// A two-phase commit message. The protocol tolerates loss, duplication and delay.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message<N: Ord, W> {
    /// A request to perform the operation so that it can later be committed or aborted, and to
    /// vote.
    Prepare(TransactionId<N>, PrepareInfo<N>, W),
    /// A participant's vote.
    Vote(TransactionId<N>, Vote),
    /// The decision for the transaction.
    Decision(TransactionId<N>, Decision),
    /// A participant's confirmation that it has durably applied the decision.
    Ack(TransactionId<N>),
    /// A request for the decision. A coordinator with no record of the transaction answers
    /// according to the presumption. A recipient that does not know the decision does not reply.
    Inquiry(TransactionId<N>, Presumption),
}

/// The transaction details that a participant needs while it is in doubt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PrepareInfo<N: Ord> {
    /// The number below which all transactions of this coordinator epoch are decided.
    pub low_watermark: u64,
    /// The number of earlier attempts that were refused with a [lock
    /// conflict](super::NoVoteReason::LockConflict), which serves as the transaction's age.
    ///
    /// To prevent deadlock, a participant lets only the older of two transactions wait for the
    /// other (wait-die; Rosenkrantz, Stearns and Lewis, *System level concurrency control for
    /// distributed database systems*, 1978). Counting attempts needs no clock, and gives a refused
    /// transaction priority on its next attempt.
    pub conflict_retries: u32,
    /// The protocol variant that the coordinator uses.
    pub presumption: Presumption,
    /// The other participants. If there are none, the recipient decides alone (one-phase commit).
    pub other_participants: BTreeSet<N>,
}
