//! Whether each call has had its effect once.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::Violation;

/// What a caller knows of its call at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It was done.
    Done,
    /// It was certainly not done, and will not be.
    Refused,
    /// It may have been done.
    Unknown,
}

/// Checks that each call that was done has had its effect once, whatever was lost or repeated on
/// the way; one of which nobody knows, once at most; and one that was refused, or never made, not
/// at all.
///
/// # Errors
///
/// Names the first call for which it is not so.
///
/// ```
/// use greenroom_sim::check::{Outcome, exactly_once};
///
/// let calls = [("debit 1", Outcome::Done), ("debit 2", Outcome::Unknown)];
/// assert!(exactly_once(calls, ["debit 1"]).is_ok());
/// assert_eq!(
///     exactly_once(calls, ["debit 1", "debit 2", "debit 1"]).unwrap_err().to_string(),
///     "\"debit 1\" has taken effect 2 times, and its caller knows: Done"
/// );
/// ```
pub fn exactly_once<K: Ord + Debug>(
    calls: impl IntoIterator<Item = (K, Outcome)>,
    effects: impl IntoIterator<Item = K>,
) -> Result<(), Violation> {
    let mut effects = effects
        .into_iter()
        .fold(BTreeMap::new(), |mut counts, call| {
            *counts.entry(call).or_insert(0_u64) += 1;
            counts
        });
    for (call, outcome) in calls {
        let count = effects.remove(&call).unwrap_or(0);
        let is_valid = match outcome {
            Outcome::Done => count == 1,
            Outcome::Refused => count == 0,
            Outcome::Unknown => count <= 1,
        };
        if !is_valid {
            return Err(Violation(format!(
                "{call:?} has taken effect {count} times, and its caller knows: {outcome:?}"
            )));
        }
    }
    match effects.pop_first() {
        None => Ok(()),
        Some((call, count)) => Err(Violation(format!(
            "{call:?} has taken effect {count} times, and nobody has called"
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
