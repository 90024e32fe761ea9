//! The volatile state of a Paxos proposer.

use std::collections::BTreeSet;
use std::time::Duration;

use super::message::{Ballot, Proposal};

/// The state of the ballot that this node is running.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct ProposerState<N, V> {
    pub(super) ballot: Ballot<N>,
    /// The value to propose in phase 2.
    pub(super) value: V,
    /// The highest ballot in which an acceptor reported having accepted `value`.
    pub(super) adopted_ballot: Option<Ballot<N>>,
    /// Whether the ballot is in phase 2 (accept) rather than phase 1 (prepare).
    pub(super) in_accept_phase: bool,
    /// The acceptors that have responded in the current phase.
    pub(super) responders: BTreeSet<N>,
    /// The response timeout, before jitter is added.
    pub(super) retry_timeout: Duration,
}

impl<N: Ord, V> ProposerState<N, V> {
    /// Adopts the value of `accepted` if its ballot is the highest reported so far. That value may
    /// already be chosen, so it takes precedence over the proposer's own (section 2.2, P2c).
    pub(super) fn adopt(&mut self, accepted: Proposal<N, V>) {
        if self.adopted_ballot.as_ref() < Some(&accepted.ballot) {
            self.value = accepted.value;
            self.adopted_ballot = Some(accepted.ballot);
        }
    }
}
