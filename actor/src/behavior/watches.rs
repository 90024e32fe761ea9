//! Whom an actor watches.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::mailbox::SupersededFlag;
use crate::refs::{AnyActor, WatcherId};

/// After how many new watches the first look for those that are over.
const MIN_SWEEP_THRESHOLD: usize = 64;

/// The watches of an actor, to take them back when it ends.
#[derive(Default)]
pub(crate) struct Watches {
    /// By system and id. Of those that are gone some are left until the next sweep.
    watched: BTreeMap<WatcherId, (Watched, SupersededFlag)>,
    /// How many there are at the next sweep: twice as many as the last one left, so that a watch
    /// costs a constant time on average.
    sweep_threshold: usize,
}

/// An actor that is watched.
enum Watched {
    /// It lives whoever knows it.
    Weak(Weak<dyn AnyActor>),
    Strong(Arc<dyn AnyActor>),
}

impl Watched {
    fn is_terminated(&self) -> bool {
        match self {
            Self::Weak(target) => target.strong_count() == 0,
            Self::Strong(target) => target.is_stopped(),
        }
    }

    fn upgrade(self) -> Option<Arc<dyn AnyActor>> {
        match self {
            Self::Weak(target) => target.upgrade(),
            Self::Strong(target) => Some(target),
        }
    }
}

impl Watches {
    /// Notes a watch. Where there is one of that actor already, its notice does not count any more,
    /// even if it is on its way: the new one tells the same.
    pub(crate) fn insert(&mut self, target: &Arc<dyn AnyActor>) -> SupersededFlag {
        if self.watched.len() >= self.sweep_threshold.max(MIN_SWEEP_THRESHOLD) {
            // Whoever is gone can't be watched again.
            self.watched.retain(|_, (entry, _)| !entry.is_terminated());
            self.sweep_threshold = 2 * self.watched.len();
        }
        let superseded = SupersededFlag::default();
        let watched = match target.watch_needs_strong_ref() {
            true => Watched::Strong(Arc::clone(target)),
            false => Watched::Weak(Arc::downgrade(target)),
        };
        let entry = (watched, Arc::clone(&superseded));
        if let Some((_, previous)) = self.watched.insert(watch_key(&**target), entry) {
            previous.store(true, Ordering::Release);
        }
        superseded
    }

    pub(crate) fn remove(&mut self, target: &dyn AnyActor) {
        self.watched.remove(&watch_key(target));
    }

    /// Cancels every watch of `watcher`.
    pub(crate) fn unwatch_all(&mut self, watcher: WatcherId) {
        let entries = std::mem::take(&mut self.watched).into_values();
        for target in entries.filter_map(|(entry, _)| entry.upgrade()) {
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
        let process = TaskSpawner::default();
        let environment = Environment::new("watches".into(), [0; 32], zero, zero, process);
        let environment = Arc::new(environment);
        let mut watches = Watches::default();
        for _ in 0..100 * MIN_SWEEP_THRESHOLD {
            let path = ActorPath::root("gone");
            let dead: Arc<dyn AnyActor> = Arc::new(DeadRef::new(path, Arc::clone(&environment)));
            watches.insert(&dead);
            assert!(watches.watched.len() <= MIN_SWEEP_THRESHOLD);
        }
    }
}
