//! Tracks the actors that an actor is waiting for, for `inspect()` and deadlock detection.

use std::sync::Arc;

use crate::refs::{AnyActor, WaitTarget};

/// The actors that an actor is waiting for, in the order in which the waits began.
///
/// There is almost always at most one, which takes no more memory than an optional reference. There
/// are several when a handler joins multiple asks.
pub(crate) enum WaitTargets {
    One(Arc<WaitTarget>),
    Many(Option<Box<TargetList>>),
}

/// Two or more actors whose reply or mailbox capacity one actor is waiting for.
pub(crate) struct TargetList(Vec<Arc<WaitTarget>>);

impl Default for WaitTargets {
    fn default() -> Self {
        Self::Many(None)
    }
}

impl WaitTargets {
    pub(crate) fn add(&mut self, target: Arc<WaitTarget>) {
        *self = match std::mem::take(self) {
            Self::Many(None) => Self::One(target),
            Self::One(first) => Self::Many(Some(Box::new(TargetList(vec![first, target])))),
            Self::Many(Some(mut list)) => {
                list.0.push(target);
                Self::Many(Some(list))
            }
        };
    }

    /// Ends the wait that is stored at `address`. Returns it, so that the caller can drop it after
    /// unlocking this list.
    pub(crate) fn remove(&mut self, address: usize) -> Option<Arc<WaitTarget>> {
        match self {
            Self::One(target) if address_of(target) == address => {
                let Self::One(target) = std::mem::take(self) else {
                    return None;
                };
                Some(target)
            }
            Self::Many(Some(list)) => {
                let list = &mut list.0;
                let index = list
                    .iter()
                    .position(|target| address_of(target) == address)?;
                let removed = list.remove(index);

                if list.len() == 1
                    && let Some(last) = list.pop()
                {
                    *self = Self::One(last);
                }

                Some(removed)
            }
            Self::One(_) | Self::Many(None) => None,
        }
    }

    /// Returns all actors whose reply or mailbox capacity this actor is waiting for.
    pub(crate) fn as_slice(&self) -> &[Arc<WaitTarget>] {
        match self {
            Self::One(target) => std::slice::from_ref(target),
            Self::Many(list) => list.as_ref().map_or(&[], |list| &list.0),
        }
    }

    /// Returns the actor whose reply or mailbox capacity this actor has awaited the longest.
    pub(crate) fn first(&self) -> Option<&Arc<dyn AnyActor>> {
        self.as_slice().first().map(|target| &target.actor)
    }
}

/// Returns the memory address of `target`, which identifies it for as long as it is held.
fn address_of(target: &Arc<WaitTarget>) -> usize {
    Arc::as_ptr(target).addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_targets_is_the_size_of_one_optional_reference() {
        assert_eq!(
            size_of::<WaitTargets>(),
            size_of::<Option<Arc<dyn AnyActor>>>()
        );
    }
}
