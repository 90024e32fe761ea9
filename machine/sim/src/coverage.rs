//! [`Coverage`]: counters that show what a run exercised.

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::ops::{AddAssign, Index};

use crate::seed_runner::SEED_VAR;

/// Named event counters, with which a scenario verifies that it exercised the intended cases.
///
/// A [`World`](crate::World) counts messages as `sent`, `delivered`, `duplicated` and `lost`, each
/// `step` of a state machine, each `restart`, and each [`Fault`](crate::Fault) under its
/// [name](crate::Fault::name) once it takes effect. [`for_schedules`](crate::for_schedules) counts
/// each `run`. A scenario can add its own counters.
///
/// ```
/// use greenroom_sim::Coverage;
///
/// let mut coverage = Coverage::default();
/// coverage.add("election", 3);
/// coverage.add("election", 4);
/// assert_eq!(coverage["election"], 7);
/// assert_eq!(coverage["split vote"], 0);
/// coverage.require([("election", 5)]);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// Adds `count` to the counter `name`.
    pub fn add(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    /// Asserts that each counter in `minimums` has reached its minimum.
    ///
    /// Does nothing if `GREENROOM_SEED` selects a single run, which cannot cover every case.
    ///
    /// # Panics
    ///
    /// Panics if a counter is below its minimum.
    pub fn require(&self, minimums: impl IntoIterator<Item = (&'static str, u64)>) {
        if env::var_os(SEED_VAR).is_some() {
            return;
        }

        let missing: Vec<_> = minimums
            .into_iter()
            .filter(|(name, min)| self[name] < *min)
            .map(|(name, min)| format!("{name}: {} of {min}", self[name]))
            .collect();
        assert!(
            missing.is_empty(),
            "coverage below the required minimum: {}\nall counters:\n{self}",
            missing.join(", ")
        );
    }
}

/// Returns the value of a counter, or 0 if it was never incremented.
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

/// Prints one counter per line.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.0 {
            writeln!(f, "{count:>14}  {name}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "below the required minimum: election: 2 of 3, crash: 0 of 1\n")]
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
