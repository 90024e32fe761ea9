//! [`Message`]: what a coordinator and its participants say to each other.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::transaction::{Decision, Presumption, TransactionId, Vote};

/// What a coordinator and its participants say to each other. It may be lost, come twice, or come
/// late.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message<N: Ord, W> {
    /// Do this, so that it can be committed or aborted later, and say whether it can.
    Prepare(TransactionId<N>, PrepareInfo<N>, W),
    /// That is my vote.
    Vote(TransactionId<N>, Vote),
    /// This has become of it.
    Decision(TransactionId<N>, Decision),
    /// I have done so, and will not forget it.
    Ack(TransactionId<N>),
    /// What has become of it? Who decides over it presumes this, if it knows nothing of it. Who
    /// does not know says nothing.
    Inquiry(TransactionId<N>, Presumption),
}

/// What a participant has to know of a transaction for as long as it is in doubt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PrepareInfo<N: Ord> {
    /// All transactions of this epoch of the coordinator with lower numbers are decided.
    pub low_watermark: u64,
    /// How often it was begun before, and refused for a [conflict](super::Refusal::Conflict). Who
    /// locks things lets only the older of two wait for the other, so that no two wait for each
    /// other (wait-die; Rosenkrantz, Stearns and Lewis, *System level concurrency control for
    /// distributed database systems*, 1978). Since it counts attempts, it needs no clock, and who
    /// is refused wins the next time.
    pub conflict_retries: u32,
    /// What is presumed.
    pub presumption: Presumption,
    /// The other participants. Without any, this one decides.
    pub other_participants: BTreeSet<N>,
}
