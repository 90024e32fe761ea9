//! [`Fenced`] and [`FenceGuard`]: who comes late is not let in.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::epoch::Epoch;

/// Something that only the holder of an epoch may have done, on its way to whoever does it: there a
/// [`FenceGuard`] is the only way to its content.
///
/// A holder can't know that it still is one: it may have stood still for a minute right after it
/// had looked. But who does the thing can know that there is a later one.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fenced<T, S> {
    epoch: Epoch<S>,
    value: T,
}

/// Lets in what comes from the latest holder, and nothing from those before it.
///
/// It is only as good as its memory. So store [`highest`](Self::highest) together with what was let
/// in, by the same write, and begin with that number the next time.
///
/// ```
/// use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
///
/// let (first, second) = (Epoch::new("stock", 4), Epoch::new("stock", 5));
/// let mut guard = FenceGuard::new("stock", 0);
/// assert_eq!(guard.admit(Fenced::new(first, "take 3")), Ok("take 3"));
/// assert_eq!(guard.admit(Fenced::new(second, "take 1")), Ok("take 1"));
///
/// // The first holder was paused, and wakes up.
/// assert!(guard.admit(Fenced::new(first, "take 9")).is_err());
///
/// // It is remembered over a restart.
/// let mut guard = FenceGuard::new("stock", guard.highest_epoch());
/// assert!(guard.admit(Fenced::new(first, "take 9")).is_err());
/// ```
#[doc(alias = "fencing token")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FenceGuard<S> {
    scope: S,
    highest_epoch: u64,
}

/// It comes from somebody who is no holder any more, or of something else.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FenceError<S> {
    /// There is a later holder.
    #[error("epoch {epoch} is over: {highest_epoch} has begun")]
    StaleEpoch {
        /// The number of its epoch.
        epoch: u64,
        /// The highest one that was let in.
        highest_epoch: u64,
    },
    /// It holds something else.
    #[error("it holds something else than this guard is for")]
    ScopeMismatch(S),
}

impl<T, S> Fenced<T, S> {
    /// What the holder of this epoch wants done.
    pub const fn new(epoch: Epoch<S>, value: T) -> Self {
        Self { epoch, value }
    }

    /// Whose it is.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch<S> {
        &self.epoch
    }
}

impl<S: PartialEq + Clone> FenceGuard<S> {
    /// Guards what this is the scope of. The number is that of the last time, or 0.
    #[must_use]
    pub const fn new(scope: S, highest_epoch: u64) -> Self {
        Self {
            scope,
            highest_epoch,
        }
    }

    /// The highest epoch that was let in, to be stored with what it did.
    #[must_use]
    pub const fn highest_epoch(&self) -> u64 {
        self.highest_epoch
    }

    /// Hands out what is to be done, if nobody has come after its holder.
    ///
    /// # Errors
    ///
    /// [`FenceError`]: nothing is to be done.
    pub fn admit<T>(&mut self, fenced: Fenced<T, S>) -> Result<T, FenceError<S>> {
        let Fenced {
            epoch,
            value: content,
        } = fenced;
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
        Ok(content)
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
