//! [`Counts`]: what was put to the test.

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::ops::{AddAssign, Index};

use crate::seeds::SEED_VAR;

/// How often something has happened, by name, so that a scenario can tell that it has shown
/// something.
///
/// A [`World`](crate::World) counts messages as `sent`, `delivered`, `duplicated` and `lost`, each
/// `step` of a machine, each `restart`, and each [`Fault`](crate::Fault) by its
/// [name](crate::Fault::name) once it has an effect. [`for_schedules`](crate::for_schedules) counts
/// each `run`. A scenario adds what only it knows.
///
/// ```
/// use greenroom_sim::Coverage;
///
/// let mut counts = Coverage::default();
/// counts.add("election", 3);
/// counts.add("election", 4);
/// assert_eq!(counts["election"], 7);
/// assert_eq!(counts["split vote"], 0);
/// counts.require([("election", 5)]);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// Counts so many more.
    pub fn add(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    /// States how often what has to have happened, at least. Where `GREENROOM_SEED` picks one run,
    /// it states nothing: a single run does not show everything.
    ///
    /// # Panics
    ///
    /// When something has not: then the runs show less than they claim to.
    pub fn require(&self, minimums: impl IntoIterator<Item = (&'static str, u64)>) {
        if env::var_os(SEED_VAR).is_some() {
            return;
        }
        let missing = minimums.into_iter().filter(|(name, min)| self[name] < *min);
        let missing: Vec<_> = missing
            .map(|(name, min)| format!("{name}: {} of {min}", self[name]))
            .collect();
        assert!(
            missing.is_empty(),
            "not put to the test: {}\nwhat has happened:\n{self}",
            missing.join(", ")
        );
    }
}

/// What was never counted has not happened.
impl Index<&str> for Coverage {
    type Output = u64;

    fn index(&self, name: &str) -> &u64 {
        self.0.get(name).unwrap_or(&0)
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        for (name, count) in other.0 {
            self.add(name, count);
        }
    }
}

/// One line for each name.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts = self.0.iter();
        counts.try_for_each(|(name, count)| writeln!(f, "{count:>14}  {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "not put to the test: election: 2 of 3, crash: 0 of 1\n")]
    fn require_names_counters_below_their_minimum() {
        let mut runs = Coverage::default();
        for _ in 0..2 {
            let mut run = Coverage::default();
            run.add("election", 1);
            run.add("step", 5);
            runs += run;
        }
        runs.require([("step", 10), ("election", 3), ("crash", 1)]);
    }
}
