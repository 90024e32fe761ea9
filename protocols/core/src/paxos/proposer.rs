//! [`Attempt`]: what a node does to have a value chosen.

use std::collections::BTreeSet;
use std::time::Duration;

use super::message::{Ballot, Proposal};

/// A ballot of this node's.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct ProposerState<N, V> {
    pub(super) ballot: Ballot<N>,
    /// What it proposes, or would.
    pub(super) value: V,
    /// The last ballot in which somebody has accepted that value.
    pub(super) adopted_ballot: Option<Ballot<N>>,
    /// Whether it has proposed the value, or still asks who listens.
    pub(super) in_accept_phase: bool,
    /// Who has answered what it asks now.
    pub(super) responders: BTreeSet<N>,
    /// How long it waits for answers, at least.
    pub(super) retry_timeout: Duration,
}

impl<N: Ord, V> ProposerState<N, V> {
    /// Somebody has accepted this. It may be chosen already, if there is no later one. So that is
    /// proposed, instead of a value of one's own (2.2, P2c).
    pub(super) fn adopt(&mut self, accepted: Proposal<N, V>) {
        if self.adopted_ballot.as_ref() < Some(&accepted.ballot) {
            self.value = accepted.value;
            self.adopted_ballot = Some(accepted.ballot);
        }
    }
}
