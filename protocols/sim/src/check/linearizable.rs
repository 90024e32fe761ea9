//! Whether a service looked as if it did one call after the other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::fmt::Write;
use std::hash::BuildHasherDefault;
use std::time::Duration;

use super::history::{Call, Completion, Timestamp};
use super::{History, Model, Violation};
use crate::faults::shrink;
use crate::trace::TraceHasher;

/// So many orders of calls are tried; more would take minutes, and all memory.
const MAX_STATES: usize = 1_000_000;

/// So many are tried to find out whether a part of the calls is enough for a contradiction.
const MAX_SHRINK_STATES: usize = 10_000;

/// Checks that there is an order of the calls in which the model gives the same answers, and in
/// which each call comes after all that had been answered before it began (Herlihy and Wing).
///
/// A call without an answer can come anywhere after its beginning, or not at all.
///
/// # Errors
///
/// Says which calls contradict each other. Calls whose answers don't matter are left out; they may
/// have been done or not, and there is no such order all the same. An error is also that the
/// search was given up, after a million orders: fewer calls at once, or fewer without an answer,
/// can be checked.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_sim::check::{RegisterOp, RegisterRet, History, Register, linearizable};
///
/// let at = Duration::from_secs;
/// let mut history: History<Register<u32>> = History::new();
/// for value in [1, 2, 3] {
///     let write = history.invoke(at(value), RegisterOp::Write(value as u32));
///     history.ok(at(value), write, RegisterRet::Written);
/// }
/// let read = history.invoke(at(5), RegisterOp::Read);
/// assert!(linearizable(&history).is_ok());
///
/// history.ok(at(6), read, RegisterRet::Value(Some(2)));
/// assert_eq!(
///     linearizable(&history).unwrap_err().to_string(),
///     "no order of these calls explains their answers, whatever became of 1 other:\n  \
///        2s to 2s: Write(2) -> Written\n  \
///        3s to 3s: Write(3) -> Written\n  \
///        5s to 6s: Read -> Value(Some(2))\n"
/// );
/// ```
pub fn linearizable<M: Model>(history: &History<M>) -> Result<(), Violation> {
    let mut partitions: BTreeMap<u64, Vec<Call<M>>> = BTreeMap::new();
    for call in &history.calls {
        if !matches!(call.completion, Completion::Refused) {
            partitions
                .entry(M::partition(&call.op))
                .or_default()
                .push(call.clone());
        }
    }
    for mut calls in partitions.into_values() {
        calls.sort_by_key(|call| call.invoked_at);
        match is_linearizable(&calls, MAX_STATES) {
            Some(true) => {}
            Some(false) => return Err(minimal_violation(&calls)),
            None => {
                let text = format!("gave up after {MAX_STATES} orders of {} calls", calls.len());
                return Err(Violation(text));
            }
        }
    }
    Ok(())
}

/// What is left when each answer is forgotten that is not needed for the contradiction. To forget
/// an answer allows more orders and forbids none, so what is left contradicts itself.
fn minimal_violation<M: Model>(calls: &[Call<M>]) -> Violation {
    let completed: Vec<usize> = (0..calls.len())
        .filter(|index| matches!(calls[*index].completion, Completion::Returned(..)))
        .collect();
    let needed = shrink(&completed, |needed| {
        let mut calls = calls.to_vec();
        for index in &completed {
            if needed.binary_search(index).is_err() {
                calls[*index].completion = Completion::Unknown;
            }
        }
        is_linearizable(&calls, MAX_SHRINK_STATES) == Some(false)
    });
    let mut text = "no order of these calls explains their answers".to_owned();
    match calls.len() - needed.len() {
        0 => {}
        omitted => text += &format!(", whatever became of {omitted} other"),
    }
    text += ":\n";
    for index in needed {
        writeln!(text, "  {:?}", calls[index]).expect("a text takes everything");
    }
    Violation(text)
}

/// A set of calls, by their places.
type BitSet = Vec<u64>;

/// Calls that were done in some order.
struct SearchState<M> {
    /// Those that were answered, and the first place that is not among them.
    completed: BitSet,
    first_remaining: usize,
    /// Those without an answer. To have done fewer of them is never worse.
    indeterminate: BitSet,
    state: M,
}

/// The search of Wing and Gong with Lowe's memory of what was tried: from the calls that were done,
/// go on with each that may be next. Those that need the fewest calls without an answer are tried
/// first, so that those of which there are many don't matter where they are not needed.
///
/// `None` after so many tries.
fn is_linearizable<M: Model>(calls: &[Call<M>], max_states: usize) -> Option<bool> {
    let (completed, indeterminate): (Vec<_>, Vec<_>) = calls
        .iter()
        .partition(|call| matches!(call.completion, Completion::Returned(..)));
    let initial = SearchState {
        completed: vec![0; completed.len().div_ceil(64)],
        first_remaining: 0,
        indeterminate: vec![0; indeterminate.len().div_ceil(64)],
        state: M::default(),
    };
    let mut states = vec![initial];
    let mut frontier = BinaryHeap::from([(Reverse(0), 0, 0)]);
    let mut visited: HashMap<(BitSet, M), Vec<BitSet>, BuildHasherDefault<TraceHasher>> =
        HashMap::default();
    while let Some((Reverse(indeterminate_count), completed_count, index)) = frontier.pop() {
        if completed_count == completed.len() {
            return Some(true);
        }
        for (is_completed, position) in candidates(&states[index], &completed, &indeterminate) {
            let current = &states[index];
            let call = if is_completed {
                completed[position]
            } else {
                indeterminate[position]
            };
            let mut state = current.state.clone();
            let ret = state.apply(&call.op);
            let is_consistent = match &call.completion {
                Completion::Returned(_, expected) => ret == *expected,
                _ => true,
            };
            if !is_consistent {
                continue;
            }
            let mut successor = SearchState {
                completed: current.completed.clone(),
                first_remaining: current.first_remaining,
                indeterminate: current.indeterminate.clone(),
                state,
            };
            if is_completed {
                insert(&mut successor.completed, position);
                while contains(&successor.completed, successor.first_remaining) {
                    successor.first_remaining += 1;
                }
            } else {
                insert(&mut successor.indeterminate, position);
            }
            let seen_sets = visited
                .entry((successor.completed.clone(), successor.state.clone()))
                .or_default();
            if seen_sets
                .iter()
                .any(|subset| is_subset(subset, &successor.indeterminate))
            {
                continue;
            }
            seen_sets.push(successor.indeterminate.clone());
            if states.len() == max_states {
                return None;
            }
            states.push(successor);
            let (indeterminate_count, completed_count) = match is_completed {
                true => (indeterminate_count, completed_count + 1),
                false => (indeterminate_count + 1, completed_count),
            };
            frontier.push((
                Reverse(indeterminate_count),
                completed_count,
                states.len() - 1,
            ));
        }
    }
    Some(false)
}

/// Which calls may be next: those that had begun before the first end of one that is not done.
fn candidates<M: Model>(
    current: &SearchState<M>,
    completed: &[&Call<M>],
    indeterminate: &[&Call<M>],
) -> Vec<(bool, usize)> {
    let mut earliest_return: Timestamp = (Duration::MAX, u64::MAX);
    let mut found = Vec::new();
    for (position, call) in completed.iter().enumerate().skip(current.first_remaining) {
        if call.invoked_at >= earliest_return {
            break;
        }
        if let Completion::Returned(at, _) = &call.completion
            && !contains(&current.completed, position)
        {
            earliest_return = earliest_return.min(*at);
            found.push((true, position));
        }
    }
    let invoked = indeterminate.iter().enumerate();
    let invoked = invoked.take_while(|(_, call)| call.invoked_at < earliest_return);
    found.extend(
        invoked
            .filter(|(position, _)| !contains(&current.indeterminate, *position))
            .map(|(position, _)| (false, position)),
    );
    found
}

fn contains(set: &BitSet, position: usize) -> bool {
    set.get(position / 64)
        .is_some_and(|word| word >> (position % 64) & 1 == 1)
}

fn insert(set: &mut BitSet, position: usize) {
    set[position / 64] |= 1 << (position % 64);
}

fn is_subset(subset: &BitSet, superset: &BitSet) -> bool {
    subset
        .iter()
        .zip(superset)
        .all(|(subset, superset)| subset & !superset == 0)
}
