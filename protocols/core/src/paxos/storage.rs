//! [`Saved`]: what a node finds in its journal again.

use serde::{Deserialize, Serialize};

use super::message::{Ballot, Proposal};

/// What a node has promised and accepted: all that it may not forget.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcceptorState<N, V> {
    /// It listens to no ballot before this one.
    pub promised: Option<Ballot<N>>,
    /// What it has accepted last.
    pub accepted: Option<Proposal<N, V>>,
}

/// The journal of a node that has never taken part.
impl<N, V> Default for AcceptorState<N, V> {
    fn default() -> Self {
        let (promised, accepted) = (None, None);
        Self { promised, accepted }
    }
}
