//! [`Stage`]: how far a coordinator is with a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::transaction::Decision;

/// A transaction that has no end yet, or not for all.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Transaction<N: Ord, W> {
    /// Who wants to know its end. Nobody, after a restart.
    pub(super) client: Option<u64>,
    pub(super) conflict_retries: u32,
    pub(super) participants: BTreeSet<N>,
    /// Those who have not voted, and what each is to do.
    pub(super) missing_votes: BTreeMap<N, W>,
    /// Who has voted yes, and later who has to be told.
    pub(super) to_notify: BTreeSet<N>,
    pub(super) phase: Phase,
    /// How often somebody was asked or told in this stage.
    pub(super) attempts: u32,
}

/// How far a transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// That it has begun is written down.
    Initiating,
    /// Who has not voted by then does not have to.
    Voting(Duration),
    /// That it is committed is written down.
    Committing,
    /// All who have voted yes are told, until they say that they have done so.
    Notifying(Decision),
}
