//! Tracks the actors that an actor is watching.
//!
//! # Design
//!
//! Watches and watchers are stored in ordered maps keyed by id. Adding or removing one stays cheap
//! when there are many, and notifications have a deterministic order.
//!
//! A restart cancels the watches of the actors that it terminates, as in Pekko. A new instance that
//! was told of them would take them for its own, fail, and cause the same restart again.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::mailbox::SupersededFlag;
use crate::refs::{AnyActor, Branch, WatcherId};

/// The minimum number of entries at which the watches of terminated actors are swept.
const MIN_SWEEP_THRESHOLD: usize = 64;

/// The watches that an actor has registered, kept so that they can be canceled when it terminates.
#[derive(Default)]
pub(crate) struct Watches {
    /// The watched actors, by system and actor ID. Terminated ones remain until the next sweep.
    watched: BTreeMap<WatcherId, Watch>,
    /// The number of watches at which those of terminated actors are next removed. It is twice the
    /// number left by the last cleanup, so that adding a watch takes amortized constant time.
    sweep_threshold: usize,
}

struct Watch {
    target: Watched,
    /// The flag that suppresses the notification. Shared with the callback, and then with the
    /// queued signal.
    superseded: SupersededFlag,
    /// The target's position below the watcher's parent. A restart of the watcher terminates only
    /// actors that have one.
    branch: Option<Branch>,
}

impl Watch {
    /// Returns whether a restart may still have to suppress the notification.
    fn is_cancelable(&self) -> bool {
        // Any other clone of the flag belongs to the callback or to the queued signal.
        self.branch.is_some() && Arc::strong_count(&self.superseded) > 1
    }
}

/// A reference to a watched actor.
enum Watched {
    /// A watched actor that stays alive without the watcher's reference, such as a local actor.
    Weak(Weak<dyn AnyActor>),
    /// A watched actor that is tracked only while a reference to it exists, such as a remote one.
    Strong(Arc<dyn AnyActor>),
}

impl Watched {
    fn is_terminated(&self) -> bool {
        match self {
            Self::Weak(target) => target.strong_count() == 0,
            Self::Strong(target) => target.is_stopped(),
        }
    }

    fn upgrade(&self) -> Option<Arc<dyn AnyActor>> {
        match self {
            Self::Weak(target) => target.upgrade(),
            Self::Strong(target) => Some(Arc::clone(target)),
        }
    }
}

impl Watches {
    /// Records a watch of `target`.
    ///
    /// A later watch of the same actor replaces this one, and sets the returned flag. The flag
    /// suppresses this watch's notification, even if it is already queued, because the later watch
    /// reports the same termination.
    pub(crate) fn insert(
        &mut self,
        target: &Arc<dyn AnyActor>,
        branch: Option<Branch>,
    ) -> SupersededFlag {
        if self.watched.len() >= self.sweep_threshold.max(MIN_SWEEP_THRESHOLD) {
            // An actor that is gone cannot be watched again, so only a restart needs its entry.
            self.watched
                .retain(|_, watch| !watch.target.is_terminated() || watch.is_cancelable());
            self.sweep_threshold = 2 * self.watched.len();
        }

        let superseded = SupersededFlag::default();
        let watched = if target.watch_needs_strong_ref() {
            Watched::Strong(Arc::clone(target))
        } else {
            Watched::Weak(Arc::downgrade(target))
        };
        let watch = Watch {
            target: watched,
            superseded: Arc::clone(&superseded),
            branch,
        };

        if let Some(previous) = self.watched.insert(watch_key(&**target), watch) {
            previous.superseded.store(true, Ordering::Release);
        }

        superseded
    }

    /// Forgets the watch of `target`, unless a restart may have to suppress its queued signal.
    pub(crate) fn remove(&mut self, target: &dyn AnyActor) {
        let key = watch_key(target);
        if !self.watched.get(&key).is_some_and(Watch::is_cancelable) {
            self.watched.remove(&key);
        }
    }

    /// Cancels the watches of `watcher` that match `predicate`, and suppresses their queued
    /// signals. `predicate` receives the target's branch and whether the target has stopped.
    pub(crate) fn cancel(&mut self, watcher: WatcherId, predicate: &dyn Fn(Branch, bool) -> bool) {
        self.watched.retain(|_, watch| {
            let Some(branch) = watch.branch else {
                return true;
            };

            let target = watch.target.upgrade();
            let is_stopped = target.as_ref().is_none_or(|target| target.is_stopped());
            if !predicate(branch, is_stopped) {
                return true;
            }

            watch.superseded.store(true, Ordering::Release);
            if let Some(target) = target {
                target.unwatch(watcher);
            }

            false
        });
    }

    /// Cancels every watch of `watcher`.
    pub(crate) fn unwatch_all(&mut self, watcher: WatcherId) {
        let watches = std::mem::take(&mut self.watched).into_values();
        for target in watches.filter_map(|watch| watch.target.upgrade()) {
            target.unwatch(watcher);
        }
    }
}

fn watch_key(target: &dyn AnyActor) -> WatcherId {
    WatcherId::new(target.environment(), target.id())
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::environment::Environment;
    use crate::id::ActorPath;
    use crate::process::TaskSpawner;
    use crate::refs::DeadRef;

    #[test]
    fn watches_of_terminated_actors_are_swept() {
        let zero = Duration::ZERO;
        let spawner = TaskSpawner::default();
        let environment = Environment::new(
            "watches".into(),
            [0; 32],
            zero,
            zero,
            spawner,
            Default::default(),
        );
        let environment = Arc::new(environment);

        let mut watches = Watches::default();
        for _ in 0..100 * MIN_SWEEP_THRESHOLD {
            let path = ActorPath::root("gone");
            let dead: Arc<dyn AnyActor> = Arc::new(DeadRef::new(path, Arc::clone(&environment)));
            watches.insert(&dead, None);
            assert!(watches.watched.len() <= MIN_SWEEP_THRESHOLD);
        }
    }
}
