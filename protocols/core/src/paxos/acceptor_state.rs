//! The persistent state of a Paxos acceptor.

use serde::{Deserialize, Serialize};

use super::message::{Ballot, Proposal};

/// The state that an acceptor must persist across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcceptorState<N, V> {
    /// The highest promised ballot. The acceptor rejects all lower ones.
    pub promised: Option<Ballot<N>>,
    /// The most recently accepted proposal.
    pub accepted: Option<Proposal<N, V>>,
}

/// The state of a node on its first start.
impl<N, V> Default for AcceptorState<N, V> {
    fn default() -> Self {
        Self {
            promised: None,
            accepted: None,
        }
    }
}
