//! Scoped epoch numbers, used as fencing tokens.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A fencing token that identifies one in a succession of holders of a role, such as the leader of
/// a log, the owner of a lock or the executor of a saga.
///
/// Each new holder has a higher number, so requests from earlier holders can be rejected.
///
/// Epochs with different scopes are unordered. This prevents, for example, the epoch of a lock from
/// being mistaken for that of a log.
///
/// ```
/// use greenroom_protocols_core::Epoch;
///
/// let first = Epoch::first("orders");
/// let second = first.next();
/// assert!(second > first);
/// let other = Epoch::first("stock").next();
/// assert!(!(other > first) && !(other < first));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Epoch<S> {
    scope: S,
    number: u64,
}

impl<S> Epoch<S> {
    /// Creates the first epoch of `scope`, with number 1.
    #[must_use]
    pub const fn first(scope: S) -> Self {
        Self::new(scope, 1)
    }

    /// Creates an epoch of `scope` with the given `number`, for example one read from storage.
    #[must_use]
    pub const fn new(scope: S, number: u64) -> Self {
        Self { scope, number }
    }

    /// Returns the scope: the resource that the epoch applies to.
    #[must_use]
    pub const fn scope(&self) -> &S {
        &self.scope
    }

    /// Returns the epoch number, which increases with each new holder.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next epoch in the same scope.
    ///
    /// # Panics
    ///
    /// Panics if the number overflows `u64`. Wrapping around would reuse the epochs of earlier
    /// holders.
    #[must_use]
    pub fn next(&self) -> Self
    where
        S: Clone,
    {
        let number = self.number.checked_add(1);
        Self {
            scope: self.scope.clone(),
            number: number.expect("epoch numbers never reach u64::MAX"),
        }
    }
}

impl<S: PartialEq> PartialOrd for Epoch<S> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self.scope == other.scope).then(|| self.number.cmp(&other.number))
    }
}

impl<S: fmt::Display> fmt::Display for Epoch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.scope, self.number)
    }
}
