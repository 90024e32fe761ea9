//! [`Epoch`]: which holder of something is meant.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

/// One holder of something in a row of them: the leader of one log, the owner of one lock, the
/// executor of one saga. Who comes later has the higher number, and whatever the former does after
/// that is refused.
///
/// Epochs of different scopes have nothing to do with each other: they are neither before nor
/// after. So that of a lock can't be taken for that of a log.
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
    /// The first of a scope.
    #[must_use]
    pub const fn first(scope: S) -> Self {
        Self::new(scope, 1)
    }

    /// That of a number that was stored.
    #[must_use]
    pub const fn new(scope: S, number: u64) -> Self {
        Self { scope, number }
    }

    /// What it belongs to.
    #[must_use]
    pub const fn scope(&self) -> &S {
        &self.scope
    }

    /// Its number, which rises from holder to holder.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// That of the next holder.
    ///
    /// # Panics
    ///
    /// After 2^64 holders: one that began again would be taken for the first.
    #[must_use]
    pub fn next(&self) -> Self
    where
        S: Clone,
    {
        let number = self.number.checked_add(1);
        Self {
            scope: self.scope.clone(),
            number: number.expect("there are not so many holders"),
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
