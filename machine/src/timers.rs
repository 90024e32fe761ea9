//! Keyed timers for sans-I/O state machines.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// A set of timers, with at most one deadline per key.
///
/// Timers with the same deadline expire in key order, which keeps runs deterministic.
///
/// Equality and hashing use the *remaining* time of each timer, measured from the last call to
/// [`pop_expired`](Self::pop_expired). This lets a model checker recognize a state that it has
/// already visited at a different absolute time.
#[derive(Debug, Clone)]
pub struct Timers<K> {
    now: Duration,
    deadlines: BTreeMap<K, Duration>,
    by_deadline: BTreeSet<(Duration, K)>,
}

impl<K: Ord + Clone> Timers<K> {
    /// Creates an empty set of timers.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            now: Duration::ZERO,
            deadlines: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
        }
    }

    /// Sets the timer for `key` to expire at `deadline`, replacing any existing one.
    pub fn set(&mut self, key: K, deadline: Duration) {
        self.cancel(&key);
        self.by_deadline.insert((deadline, key.clone()));
        self.deadlines.insert(key, deadline);
    }

    /// Cancels the timer for `key`. Returns `false` if none was set.
    pub fn cancel(&mut self, key: &K) -> bool {
        let Some((key, deadline)) = self.deadlines.remove_entry(key) else {
            return false;
        };
        self.by_deadline.remove(&(deadline, key))
    }

    /// Returns the deadline of the timer for `key`, if one is set.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<Duration> {
        self.deadlines.get(key).copied()
    }

    /// Returns the earliest deadline, if any timer is set.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the earliest timer that has expired by `now` and returns its key. Call it repeatedly
    /// until it returns `None`.
    pub fn pop_expired(&mut self, now: Duration) -> Option<K> {
        self.now = self.now.max(now);
        if self.next_deadline()? > now {
            return None;
        }

        let (_, key) = self.by_deadline.pop_first()?;
        self.deadlines.remove(&key);
        Some(key)
    }

    /// Returns the remaining time of each timer, which is zero for overdue ones.
    fn remaining(&self) -> impl Iterator<Item = (&K, Duration)> {
        self.deadlines
            .iter()
            .map(|(key, deadline)| (key, deadline.saturating_sub(self.now)))
    }
}

impl<K: Ord + Clone> Default for Timers<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord + Clone> PartialEq for Timers<K> {
    fn eq(&self, other: &Self) -> bool {
        self.remaining().eq(other.remaining())
    }
}

impl<K: Ord + Clone> Eq for Timers<K> {}

impl<K: Ord + Clone + Hash> Hash for Timers<K> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.deadlines.len());
        for timer in self.remaining() {
            timer.hash(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use proptest::prelude::*;

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn drain(timers: &mut Timers<&'static str>, now: Duration) -> Vec<&'static str> {
        std::iter::from_fn(|| timers.pop_expired(now)).collect()
    }

    #[test]
    fn timers_expire_in_deadline_then_key_order() {
        let mut timers = Timers::new();
        for (key, deadline) in [("c", 5), ("b", 5), ("a", 9), ("d", 1)] {
            timers.set(key, ms(deadline));
        }

        assert_eq!(timers.next_deadline(), Some(ms(1)));
        assert_eq!(drain(&mut timers, ms(8)), ["d", "b", "c"]);
        assert_eq!(drain(&mut timers, ms(8)), [""; 0]);
        assert_eq!(timers.next_deadline(), Some(ms(9)));
    }

    #[test]
    fn set_replaces_timer_and_cancelled_timer_never_expires() {
        let mut timers = Timers::new();
        timers.set("a", ms(1));
        timers.set("a", ms(7));
        timers.set("b", ms(2));
        assert!(timers.cancel(&"b"));
        assert!(!timers.cancel(&"b"));
        assert_eq!(drain(&mut timers, ms(6)), [""; 0]);
        assert_eq!(timers.get(&"a"), Some(ms(7)));
        assert_eq!(drain(&mut timers, ms(7)), ["a"]);
        assert_eq!(timers.next_deadline(), None);
    }

    #[test]
    fn equality_and_hash_depend_on_remaining_time() {
        let hashed =
            |timers: &Timers<u8>| BuildHasherDefault::<DefaultHasher>::default().hash_one(timers);

        let timers_at = |now: u64| {
            let mut timers = Timers::new();
            assert_eq!(timers.pop_expired(ms(now)), None);
            timers.set(1, ms(now + 10));
            timers
        };

        let early = timers_at(0);
        let late = timers_at(3_600_000);
        assert_eq!(early, late);
        assert_eq!(hashed(&early), hashed(&late));

        let mut other = timers_at(0);
        other.set(1, ms(11));
        assert_ne!(early, other);
        assert_ne!(hashed(&early), hashed(&other));
    }

    proptest! {
        #[test]
        fn matches_sorted_list_model(
            steps in prop::collection::vec((0_u8..4, 0_u8..6, 0_u64..50), 1..60),
        ) {
            let mut timers = Timers::new();
            let mut model: Vec<(Duration, u8)> = Vec::new();
            let mut now = Duration::ZERO;
            for (step, key, offset) in steps {
                match step {
                    0 | 1 => {
                        model.retain(|(_, other)| *other != key);
                        model.push((now + ms(offset), key));
                        timers.set(key, now + ms(offset));
                    }
                    2 => {
                        let before = model.len();
                        model.retain(|(_, other)| *other != key);
                        prop_assert_eq!(timers.cancel(&key), model.len() < before);
                    }
                    _ => {
                        now += ms(offset);
                        model.sort_unstable();
                        let expired =
                            model.iter().take_while(|(deadline, _)| *deadline <= now).count();
                        for (_, key) in model.drain(..expired) {
                            prop_assert_eq!(timers.pop_expired(now), Some(key));
                        }
                        prop_assert_eq!(timers.pop_expired(now), None);
                    }
                }
                let earliest = model.iter().map(|(deadline, _)| *deadline).min();
                prop_assert_eq!(timers.next_deadline(), earliest);
            }
        }
    }
}
