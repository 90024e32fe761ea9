//! Checkers for causal consistency and for session guarantees.
//!
//! # Design
//!
//! If no value is written twice to a key, each read identifies its write, and no search is needed.
//! The checkers look for the bad patterns of Bouajjani et al., "On Verifying Causal Consistency"
//! (POPL 2017). They differ only in which writes a read must see.

use std::fmt::{Debug, Write};
use std::hash::Hash;

use super::history::{Call, Completion};
use super::{History, KeyValue, RegisterOp, RegisterRet, Violation};

/// Checks that `history` is causally consistent and convergent (causal+).
///
/// A call causally precedes the later calls of its [client](History::invoke_by), a write precedes
/// the reads that return its value, and the relation is transitive. There must be one order of all
/// writes that extends it, in which no read returns an older write than one that precedes the read.
/// This implies [`read_your_writes`], [`monotonic_reads`], monotonic writes and
/// writes-follow-reads. An indeterminate write counts only if a read returned its value.
///
/// The check takes cubic time, so keep the history to a few hundred calls.
///
/// # Errors
///
/// Returns a [`Violation`] that lists the conflicting calls. Also returns one if the history has a
/// compare-and-swap, or writes a value to a key twice, because it cannot be checked then.
pub fn causal<K, V>(history: &History<KeyValue<K, V>>) -> Result<(), Violation>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    check(history, Guarantee::Causal)
}

/// Checks that no read returns an older write than one that its client has made (Terry et al.,
/// "Session Guarantees for Weakly Consistent Replicated Data", 1994).
///
/// As in [`causal`], any order of the writes that extends the causal order is accepted, so real
/// time does not make a write older.
///
/// # Errors
///
/// Returns a [`Violation`] in the same way as [`causal`].
pub fn read_your_writes<K, V>(history: &History<KeyValue<K, V>>) -> Result<(), Violation>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    check(history, Guarantee::ReadYourWrites)
}

/// Checks that no read returns an older write than one that its client has read before. Writes are
/// ordered as in [`read_your_writes`].
///
/// # Errors
///
/// Returns a [`Violation`] in the same way as [`causal`].
pub fn monotonic_reads<K, V>(history: &History<KeyValue<K, V>>) -> Result<(), Violation>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    check(history, Guarantee::MonotonicReads)
}

#[derive(Clone, Copy)]
enum Guarantee {
    Causal,
    ReadYourWrites,
    MonotonicReads,
}

/// A violation, before it is formatted.
struct Conflict {
    problem: &'static str,
    /// The indexes of the calls that show the problem.
    calls: Vec<usize>,
}

impl Conflict {
    fn new(problem: &'static str, calls: &[usize]) -> Self {
        Self {
            problem,
            calls: calls.to_vec(),
        }
    }
}

/// A read that has returned, and the write whose value it returned, by index.
type Read = (usize, Option<usize>);

/// A strict partial order of calls. `self.0[later][earlier]` is set for each ordered pair.
#[derive(Clone)]
struct PartialOrder(Vec<Vec<bool>>);

impl PartialOrder {
    fn has(&self, earlier: usize, later: usize) -> bool {
        self.0[later][earlier]
    }

    /// Adds a pair and all that it implies. Returns `false` instead if it would close a cycle.
    fn add(&mut self, earlier: usize, later: usize) -> bool {
        if self.has(later, earlier) {
            return false;
        }

        if !self.has(earlier, later) {
            let mut added = self.0[earlier].clone();
            added[earlier] = true;

            for (index, past) in self.0.iter_mut().enumerate() {
                if index == later || past[later] {
                    for (is_before, is_added) in past.iter_mut().zip(&added) {
                        *is_before |= is_added;
                    }
                }
            }
        }

        true
    }
}

fn check<K, V>(history: &History<KeyValue<K, V>>, guarantee: Guarantee) -> Result<(), Violation>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    let calls = history.possible_calls();
    let result = match_reads(&calls).and_then(|reads| check_reads(&calls, &reads, guarantee));

    result.map_err(|conflict| {
        let property = match guarantee {
            Guarantee::Causal => "causal consistency",
            Guarantee::ReadYourWrites => "read-your-writes",
            Guarantee::MonotonicReads => "monotonic reads",
        };

        let mut text = format!("the check of {property} failed: {}:\n", conflict.problem);
        for index in conflict.calls {
            writeln!(text, "  {:?}", calls[index]).expect("writing to a String succeeds");
        }

        Violation(text)
    })
}

/// Finds the write that each read returned.
fn match_reads<K, V>(calls: &[Call<KeyValue<K, V>>]) -> Result<Vec<Read>, Conflict>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    let first_call = |op: &(K, RegisterOp<V>)| calls.iter().position(|call| call.op == *op);

    let mut reads = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        let (key, op) = &call.op;
        match (op, &call.completion) {
            (RegisterOp::CompareAndSwap(..), _) => {
                return Err(Conflict::new(
                    "only reads and writes can be checked",
                    &[index],
                ));
            }
            (RegisterOp::Write(_), _) => {
                if let Some(first) = first_call(&call.op).filter(|first| *first != index) {
                    return Err(Conflict::new(
                        "each write needs a distinct value",
                        &[first, index],
                    ));
                }
            }
            (_, Completion::Returned(_, RegisterRet::Value(None))) => reads.push((index, None)),
            (_, Completion::Returned(_, ret)) => {
                let write = match ret {
                    RegisterRet::Value(Some(value)) => {
                        first_call(&(key.clone(), RegisterOp::Write(value.clone())))
                    }
                    _ => None,
                };

                if write.is_none() {
                    return Err(Conflict::new(
                        "no write explains the result of this read",
                        &[index],
                    ));
                }

                reads.push((index, write));
            }
            _ => {}
        }
    }

    Ok(reads)
}

fn check_reads<K, V>(
    calls: &[Call<KeyValue<K, V>>],
    reads: &[Read],
    guarantee: Guarantee,
) -> Result<(), Conflict>
where
    K: Clone + Ord + Hash + Debug,
    V: Clone + Eq + Hash + Debug,
{
    let mut causal_order = PartialOrder(vec![vec![false; calls.len()]; calls.len()]);
    for (later, call) in calls.iter().enumerate() {
        for earlier in (0..later).rev() {
            if calls[earlier].precedes(call) {
                causal_order.add(earlier, later);
            }
        }
    }

    for &(read, write) in reads {
        let Some(write) = write else {
            continue;
        };

        let is_acyclic = causal_order.add(write, read);
        if !is_acyclic {
            let problem = "the read returned a write that depends on it";
            return Err(Conflict::new(problem, &[read, write]));
        }
    }

    let must_see = |read: usize, write: usize| match guarantee {
        Guarantee::Causal => causal_order.has(write, read),
        Guarantee::ReadYourWrites => calls[write].precedes(&calls[read]),
        Guarantee::MonotonicReads => reads.iter().any(|(earlier, returned)| {
            *returned == Some(write) && calls[*earlier].precedes(&calls[read])
        }),
    };

    let mut write_order = causal_order.clone();
    for &(read, returned) in reads {
        let (read_key, _) = &calls[read].op;
        for (write, call) in calls.iter().enumerate() {
            let (key, op) = &call.op;
            let is_rival =
                matches!(op, RegisterOp::Write(_)) && key == read_key && returned != Some(write);
            if !is_rival || !must_see(read, write) {
                continue;
            }

            // The write that the read returned must be newer than each rival that it must see.
            let is_newer = match returned {
                Some(returned) => write_order.add(write, returned),
                None => false,
            };
            if !is_newer {
                let problem = "the read must see the write, but returned an older value";
                return Err(Conflict::new(problem, &[write, read]));
            }
        }
    }

    Ok(())
}
