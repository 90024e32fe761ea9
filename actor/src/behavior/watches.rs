//! Whom an actor watches.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::mailbox::Replaced;
use crate::refs::{Subject, WatcherId};

/// After how many new watches the first look for those that are over.
const SWEEP_AFTER: usize = 64;

/// The watches of an actor, to take them back when it ends.
#[derive(Default)]
pub(crate) struct Watches {
    /// By system and id. Of those that are gone some are left until the next sweep.
    subjects: BTreeMap<WatcherId, (Watched, Replaced)>,
    /// How many there are at the next sweep: twice as many as the last one left, so that a watch
    /// costs a constant time on average.
    sweep_at: usize,
}

/// An actor that is watched.
enum Watched {
    /// It lives whoever knows it.
    Known(Weak<dyn Subject>),
    Borrowed(Arc<dyn Subject>),
}

impl Watched {
    fn is_over(&self) -> bool {
        match self {
            Self::Known(subject) => subject.strong_count() == 0,
            Self::Borrowed(subject) => subject.is_stopped(),
        }
    }

    fn subject(self) -> Option<Arc<dyn Subject>> {
        match self {
            Self::Known(subject) => subject.upgrade(),
            Self::Borrowed(subject) => Some(subject),
        }
    }
}

impl Watches {
    /// Notes a watch. Where there is one of that actor already, its notice does not count any more,
    /// even if it is on its way: the new one tells the same.
    pub(crate) fn insert(&mut self, subject: &Arc<dyn Subject>) -> Replaced {
        if self.subjects.len() >= self.sweep_at.max(SWEEP_AFTER) {
            // Whoever is gone can't be watched again.
            self.subjects.retain(|_, (known, _)| !known.is_over());
            self.sweep_at = 2 * self.subjects.len();
        }
        let replaced = Replaced::default();
        let watched = match subject.is_borrowed() {
            true => Watched::Borrowed(Arc::clone(subject)),
            false => Watched::Known(Arc::downgrade(subject)),
        };
        let known = (watched, Arc::clone(&replaced));
        if let Some((_, last)) = self.subjects.insert(id_of(&**subject), known) {
            last.store(true, Ordering::Release);
        }
        replaced
    }

    pub(crate) fn remove(&mut self, subject: &dyn Subject) {
        self.subjects.remove(&id_of(subject));
    }

    /// Cancels every watch of `watcher`.
    pub(crate) fn unwatch_all(&mut self, watcher: WatcherId) {
        let subjects = std::mem::take(&mut self.subjects).into_values();
        for subject in subjects.filter_map(|(known, _)| known.subject()) {
            subject.unwatch(watcher);
        }
    }
}

fn id_of(subject: &dyn Subject) -> WatcherId {
    WatcherId::new(subject.environment(), subject.id())
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::environment::Environment;
    use crate::id::ActorPath;
    use crate::process::Process;
    use crate::refs::Nobody;

    #[test]
    fn watches_of_those_that_have_ended_are_swept() {
        let zero = Duration::ZERO;
        let process = Process::default();
        let environment = Environment::new("watches".into(), [0; 32], zero, zero, process);
        let environment = Arc::new(environment);
        let mut watches = Watches::default();
        for _ in 0..100 * SWEEP_AFTER {
            let path = ActorPath::root("gone");
            let gone: Arc<dyn Subject> = Arc::new(Nobody::new(path, Arc::clone(&environment)));
            watches.insert(&gone);
            assert!(watches.subjects.len() <= SWEEP_AFTER);
        }
    }
}
