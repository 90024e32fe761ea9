//! Exactly-once checker: compares the outcomes of calls with their effects.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::Violation;

/// The outcome of a call, as known to its caller at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The call succeeded (Jepsen's `:ok`).
    Done,
    /// The call definitely did not take effect, and never will (Jepsen's `:fail`).
    Refused,
    /// The call may or may not have taken effect (Jepsen's `:info`).
    Unknown,
}

/// Checks that each call took effect as often as its outcome allows, regardless of message loss and
/// retries.
///
/// A call that is [`Done`](Outcome::Done) must appear in `effects` exactly once, and one that is
/// [`Unknown`](Outcome::Unknown) at most once. A call that is [`Refused`](Outcome::Refused), or is
/// not in `calls`, must not appear.
///
/// # Errors
///
/// Returns a [`Violation`] that names the first call with a wrong number of effects.
///
/// ```
/// use greenroom_sim::check::{Outcome, exactly_once};
///
/// let calls = [("debit 1", Outcome::Done), ("debit 2", Outcome::Unknown)];
/// assert!(exactly_once(calls, ["debit 1"]).is_ok());
/// assert_eq!(
///     exactly_once(calls, ["debit 1", "debit 2", "debit 1"]).unwrap_err().to_string(),
///     "\"debit 1\" took effect 2 times, but its outcome is Done"
/// );
/// ```
pub fn exactly_once<K: Ord + Debug>(
    calls: impl IntoIterator<Item = (K, Outcome)>,
    effects: impl IntoIterator<Item = K>,
) -> Result<(), Violation> {
    let mut counts = BTreeMap::new();
    for call in effects {
        *counts.entry(call).or_insert(0_u64) += 1;
    }

    for (call, outcome) in calls {
        let count = counts.remove(&call).unwrap_or(0);
        let is_valid = match outcome {
            Outcome::Done => count == 1,
            Outcome::Refused => count == 0,
            Outcome::Unknown => count <= 1,
        };
        if !is_valid {
            return Err(Violation(format!(
                "{call:?} took effect {count} times, but its outcome is {outcome:?}"
            )));
        }
    }

    match counts.pop_first() {
        None => Ok(()),
        Some((call, count)) => Err(Violation(format!(
            "{call:?} took effect {count} times, but was never invoked"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outcome_allows_only_its_effect_counts() {
        for (outcome, allowed) in [
            (Outcome::Done, [false, true, false]),
            (Outcome::Refused, [true, false, false]),
            (Outcome::Unknown, [true, true, false]),
        ] {
            for (count, allowed) in allowed.into_iter().enumerate() {
                let result = exactly_once([(7, outcome)], vec![7; count]);
                assert_eq!(result.is_ok(), allowed, "{outcome:?}, {count} times");
            }
        }

        assert!(exactly_once([], [7]).is_err());
    }
}
