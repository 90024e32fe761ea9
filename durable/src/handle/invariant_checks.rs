//! [`InvariantChecks`]: how often a simulation checks the invariants of a state machine.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::node::NodeContext;
use crate::invariant::Violation;

/// The size up to which each transition is checked. Beyond it, the checks become rarer in
/// proportion, so that a large backlog does not take quadratic time.
const ALWAYS_CHECKED_SIZE: usize = 256;

#[derive(Default)]
pub(crate) struct InvariantChecks {
    /// Counted only while the invariants are checked.
    transitions: AtomicUsize,
}

impl InvariantChecks {
    /// Runs `check` after a transition of a machine with `size` items, if `node` asks for that.
    pub(crate) fn run(
        &self,
        node: &NodeContext,
        size: impl FnOnce() -> usize,
        check: impl FnOnce() -> Result<(), Violation>,
    ) -> Option<Violation> {
        node.on_violation.get()?;

        let transitions = self.transitions.fetch_add(1, Ordering::Relaxed);
        let interval = size().div_ceil(ALWAYS_CHECKED_SIZE).max(1);
        transitions.is_multiple_of(interval).then(check)?.err()
    }
}
