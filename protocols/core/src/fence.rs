//! Fencing: rejects requests from a former leader or lock holder.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::epoch::Epoch;

/// A request tagged with the fencing token of its sender. The receiver can extract the value only
/// through a [`FenceGuard`].
///
/// A leader or lock holder cannot be sure that it still holds its role, because its process may
/// pause right after it checks. The receiver, however, can reject the request if it has already
/// seen a higher epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fenced<T, S> {
    epoch: Epoch<S>,
    value: T,
}

/// A receiver-side check of fencing tokens, which rejects requests whose epoch is lower than the
/// highest one admitted so far.
///
/// To stay safe across restarts, persist [`highest_epoch`](Self::highest_epoch) atomically with the
/// effects of each admitted request, and pass it to [`new`](Self::new) on startup.
///
/// ```
/// use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
///
/// let first = Epoch::new("stock", 4);
/// let second = Epoch::new("stock", 5);
/// let mut guard = FenceGuard::new("stock", 0);
/// assert_eq!(guard.admit(Fenced::new(first, "take 3")), Ok("take 3"));
/// assert_eq!(guard.admit(Fenced::new(second, "take 1")), Ok("take 1"));
///
/// // The first holder resumes after a pause.
/// assert!(guard.admit(Fenced::new(first, "take 9")).is_err());
///
/// // After a restart, the guard is restored from the persisted epoch.
/// let mut guard = FenceGuard::new("stock", guard.highest_epoch());
/// assert!(guard.admit(Fenced::new(first, "take 9")).is_err());
/// ```
#[doc(alias = "fencing token")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FenceGuard<S> {
    scope: S,
    highest_epoch: u64,
}

/// The reason why a [`FenceGuard`] rejected a request.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FenceError<S> {
    /// The guard has already admitted a request with a higher epoch.
    #[error("stale fencing token: epoch {epoch} was superseded by epoch {highest_epoch}")]
    StaleEpoch {
        /// The epoch number of the rejected request.
        epoch: u64,
        /// The highest epoch number admitted so far.
        highest_epoch: u64,
    },
    /// The request's epoch has a different scope than the guard. Contains the request's scope.
    #[error("fencing token belongs to a different scope")]
    ScopeMismatch(S),
}

impl<T, S> Fenced<T, S> {
    /// Pairs the request `value` with the sender's `epoch`, which serves as its fencing token.
    pub const fn new(epoch: Epoch<S>, value: T) -> Self {
        Self { epoch, value }
    }

    /// Returns the sender's epoch.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch<S> {
        &self.epoch
    }
}

impl<S: PartialEq + Clone> FenceGuard<S> {
    /// Creates a guard for `scope`. `highest_epoch` is the last persisted value of
    /// [`highest_epoch`](Self::highest_epoch), or 0 on the first start.
    #[must_use]
    pub const fn new(scope: S, highest_epoch: u64) -> Self {
        Self {
            scope,
            highest_epoch,
        }
    }

    /// Returns the highest epoch number admitted so far. Persist it with the effects of the
    /// request.
    #[must_use]
    pub const fn highest_epoch(&self) -> u64 {
        self.highest_epoch
    }

    /// Checks the fencing token of `fenced`, records its epoch and returns the value.
    ///
    /// # Errors
    ///
    /// Returns [`FenceError`] if the epoch is stale or belongs to another scope. The request must
    /// not be executed.
    pub fn admit<T>(&mut self, fenced: Fenced<T, S>) -> Result<T, FenceError<S>> {
        let Fenced { epoch, value } = fenced;
        if *epoch.scope() != self.scope {
            return Err(FenceError::ScopeMismatch(epoch.scope().clone()));
        }

        if epoch.number() < self.highest_epoch {
            return Err(FenceError::StaleEpoch {
                epoch: epoch.number(),
                highest_epoch: self.highest_epoch,
            });
        }

        self.highest_epoch = epoch.number();
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn guard_rejects_stale_epochs_across_restarts(
            requests in proptest::collection::vec((0_u64..8, any::<bool>()), 1..40),
        ) {
            let mut guard = FenceGuard::new("log", 0);
            let mut latest = 0;
            for (number, is_restarted) in requests {
                if is_restarted {
                    guard = FenceGuard::new("log", guard.highest_epoch());
                }
                let admitted = guard.admit(Fenced::new(Epoch::new("log", number), ()));
                prop_assert_eq!(admitted.is_ok(), number >= latest);
                latest = latest.max(number);
            }
            let other = guard.admit(Fenced::new(Epoch::new("lock", 99), ()));
            prop_assert_eq!(other, Err(FenceError::ScopeMismatch("lock")));
        }
    }
}
