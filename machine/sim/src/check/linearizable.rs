//! Checkers for linearizability and sequential consistency, which search for a total order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::fmt::Write;
use std::hash::BuildHasherDefault;

use super::history::{Call, Completion, Timestamp};
use super::{History, Model, Violation};
use crate::faults::shrink;
use crate::trace_hash::TraceHasher;

/// Maximum number of search states per partition. More would take minutes and exhaust memory.
const MAX_STATES: usize = 1_000_000;

/// Maximum number of search states for each candidate while shrinking a counterexample.
const MAX_SHRINK_STATES: usize = 10_000;

/// Checks that `history` is linearizable (Herlihy and Wing).
///
/// A history is linearizable if its calls can be ordered so that the model returns the recorded
/// results, and each call comes after all calls that returned before it was invoked. An
/// indeterminate call (one with no recorded result) may take effect at any point after its
/// invocation, or never.
///
/// # Errors
///
/// Returns a [`Violation`] that lists the conflicting calls. Calls whose results are irrelevant are
/// omitted: no valid order exists whether or not they took effect.
///
/// Also returns a violation if the search gives up after a million states. In that case, reduce the
/// number of concurrent or indeterminate calls.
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
///     "these calls are not linearizable, whatever the outcome of 1 more:\n  \
///        2s to 2s: Write(2) -> Written\n  \
///        3s to 3s: Write(3) -> Written\n  \
///        5s to 6s: Read -> Value(Some(2))\n"
/// );
/// ```
pub fn linearizable<M: Model>(history: &History<M>) -> Result<(), Violation> {
    let mut partitions: BTreeMap<u64, Vec<Call<M>>> = BTreeMap::new();
    for call in history.possible_calls() {
        let partition = M::partition(&call.op);
        partitions.entry(partition).or_default().push(call);
    }

    let check = |calls: &Vec<_>| check_order(calls, Order::RealTime);
    partitions.values().try_for_each(check)
}

/// Checks that `history` is sequentially consistent (Lamport, 1979).
///
/// This is [`linearizable`], except that a call must only come after the earlier calls of the same
/// [client](History::invoke_by). Sequential consistency does not compose, so the history is checked
/// as a whole and [`Model::partition`] is ignored. Keep it to a few clients and about a hundred
/// calls.
///
/// # Errors
///
/// Returns a [`Violation`] in the same cases as [`linearizable`].
pub fn sequential<M: Model>(history: &History<M>) -> Result<(), Violation> {
    check_order(&history.possible_calls(), Order::Program)
}

/// The order of calls that the total order must respect.
#[derive(Clone, Copy)]
enum Order {
    RealTime,
    Program,
}

fn check_order<M: Model>(calls: &[Call<M>], order: Order) -> Result<(), Violation> {
    let (noun, adjective) = match order {
        Order::RealTime => ("linearizability", "linearizable"),
        Order::Program => ("sequential consistency", "sequentially consistent"),
    };

    match has_total_order(calls, order, MAX_STATES) {
        Some(true) => Ok(()),
        Some(false) => Err(minimal_violation(calls, order, adjective)),
        None => Err(Violation(format!(
            "{noun} check of {} calls gave up after {MAX_STATES} states",
            calls.len()
        ))),
    }
}

/// Shrinks an inconsistent history by making each call indeterminate whose result is not needed
/// for the violation. This only permits more orders, so the remaining calls are a valid
/// counterexample.
fn minimal_violation<M: Model>(calls: &[Call<M>], order: Order, property: &str) -> Violation {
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

        has_total_order(&calls, order, MAX_SHRINK_STATES) == Some(false)
    });

    let mut text = format!("these calls are not {property}");
    let omitted = calls.len() - needed.len();
    if omitted > 0 {
        text += &format!(", whatever the outcome of {omitted} more");
    }
    text += ":\n";

    for index in needed {
        writeln!(text, "  {:?}", calls[index]).expect("writing to a String succeeds");
    }

    Violation(text)
}

/// A set of calls in a history, with one bit per call index.
type BitSet = Vec<u64>;

/// A call that may be linearized next, by its position among the calls of its kind.
#[derive(Clone, Copy)]
enum Candidate {
    Completed(usize),
    Indeterminate(usize),
}

/// The calls linearized so far, and the resulting model state.
struct SearchState<M> {
    /// The completed calls linearized so far. `first_remaining` is the lowest index not in the set.
    completed: BitSet,
    first_remaining: usize,
    /// The indeterminate calls (those with no recorded result) linearized so far. A search state
    /// that has used only a subset of them can reach every order that this one can.
    indeterminate: BitSet,
    state: M,
}

impl<M> SearchState<M> {
    /// Returns the search state after linearizing `candidate`, which yields `state`.
    fn successor(&self, candidate: Candidate, state: M) -> Self {
        let mut successor = Self {
            completed: self.completed.clone(),
            first_remaining: self.first_remaining,
            indeterminate: self.indeterminate.clone(),
            state,
        };

        match candidate {
            Candidate::Completed(position) => {
                insert(&mut successor.completed, position);
                while contains(&successor.completed, successor.first_remaining) {
                    successor.first_remaining += 1;
                }
            }
            Candidate::Indeterminate(position) => insert(&mut successor.indeterminate, position),
        }

        successor
    }
}

/// A search state that has yet to be extended. The order of the fields sets its priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FrontierEntry {
    indeterminate_count: Reverse<usize>,
    completed_count: usize,
    /// The index of the search state.
    index: usize,
}

impl FrontierEntry {
    /// Returns the entry of the search state at `index`, which extends this one with `candidate`.
    const fn successor(mut self, candidate: Candidate, index: usize) -> Self {
        match candidate {
            Candidate::Completed(_) => self.completed_count += 1,
            Candidate::Indeterminate(_) => self.indeterminate_count.0 += 1,
        }
        self.index = index;
        self
    }
}

/// Searches for a linearization with the algorithm of Wing and Gong and Lowe's memoization: each
/// state is extended with every call that may come next. States that use the fewest indeterminate
/// calls are explored first, so such calls cost little unless they are needed.
///
/// Returns `None` if the search exceeds `max_states`.
fn has_total_order<M: Model>(calls: &[Call<M>], order: Order, max_states: usize) -> Option<bool> {
    debug_assert!(
        calls.is_sorted_by_key(|call| call.invoked_at),
        "the calls are not in the order of their invocation"
    );

    let (completed, indeterminate): (Vec<_>, Vec<_>) = calls
        .iter()
        .partition(|call| matches!(call.completion, Completion::Returned(..)));
    let candidates = match order {
        Order::RealTime => real_time_candidates,
        Order::Program => program_order_candidates,
    };

    let initial = SearchState {
        completed: vec![0; completed.len().div_ceil(64)],
        first_remaining: 0,
        indeterminate: vec![0; indeterminate.len().div_ceil(64)],
        state: M::default(),
    };

    let mut states = vec![initial];
    let mut frontier = BinaryHeap::from([FrontierEntry {
        indeterminate_count: Reverse(0),
        completed_count: 0,
        index: 0,
    }]);
    let mut visited: HashMap<(BitSet, M), Vec<BitSet>, BuildHasherDefault<TraceHasher>> =
        HashMap::default();

    while let Some(entry) = frontier.pop() {
        if entry.completed_count == completed.len() {
            return Some(true);
        }

        for candidate in candidates(&states[entry.index], &completed, &indeterminate) {
            let current = &states[entry.index];
            let call = match candidate {
                Candidate::Completed(position) => completed[position],
                Candidate::Indeterminate(position) => indeterminate[position],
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

            let successor = current.successor(candidate, state);
            let seen_sets = visited
                .entry((successor.completed.clone(), successor.state.clone()))
                .or_default();
            let is_redundant = seen_sets
                .iter()
                .any(|subset| is_subset(subset, &successor.indeterminate));
            if is_redundant {
                continue;
            }

            seen_sets.push(successor.indeterminate.clone());
            if states.len() == max_states {
                return None;
            }

            states.push(successor);
            frontier.push(entry.successor(candidate, states.len() - 1));
        }
    }

    Some(false)
}

/// Returns the calls that may be linearized next: those invoked before the earliest return among
/// the remaining calls.
fn real_time_candidates<M: Model>(
    current: &SearchState<M>,
    completed: &[&Call<M>],
    indeterminate: &[&Call<M>],
) -> Vec<Candidate> {
    let mut earliest_return = Timestamp::MAX;
    let mut found = Vec::new();
    for (position, call) in completed.iter().enumerate().skip(current.first_remaining) {
        if call.invoked_at >= earliest_return {
            break;
        }

        if let Completion::Returned(at, _) = &call.completion
            && !contains(&current.completed, position)
        {
            earliest_return = earliest_return.min(*at);
            found.push(Candidate::Completed(position));
        }
    }

    for (position, call) in indeterminate.iter().enumerate() {
        if call.invoked_at >= earliest_return {
            break;
        }

        if !contains(&current.indeterminate, position) {
            found.push(Candidate::Indeterminate(position));
        }
    }

    found
}

/// Like [`real_time_candidates`], but only the remaining calls of the same client hold a call back.
fn program_order_candidates<M: Model>(
    current: &SearchState<M>,
    completed: &[&Call<M>],
    indeterminate: &[&Call<M>],
) -> Vec<Candidate> {
    // Program order is transitive, so a call that is held back is held back by a candidate.
    let is_ready = |found: &[Candidate], call: &Call<M>| {
        !found.iter().any(|earlier| match *earlier {
            Candidate::Completed(position) => completed[position].precedes(call),
            Candidate::Indeterminate(_) => false,
        })
    };

    let mut found = Vec::new();
    for (position, call) in completed.iter().enumerate().skip(current.first_remaining) {
        if !contains(&current.completed, position) && is_ready(&found, call) {
            found.push(Candidate::Completed(position));
        }
    }

    for (position, call) in indeterminate.iter().enumerate() {
        if !contains(&current.indeterminate, position) && is_ready(&found, call) {
            found.push(Candidate::Indeterminate(position));
        }
    }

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
