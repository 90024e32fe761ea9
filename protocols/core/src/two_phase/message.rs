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
    /// Zero. It is part of the stored format, in which it used to be a priority.
    pub reserved: u32,
    /// The protocol variant that the coordinator uses.
    pub presumption: Presumption,
    /// The other participants. If there are none, the recipient decides alone (one-phase commit).
    pub other_participants: BTreeSet<N>,
}
