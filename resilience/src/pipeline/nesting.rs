//! How a call learns about the calls that run inside its attempt, and around it.
//!
//! # Design
//!
//! An inner call's error reaches the outer one in any shape: as a `CallError` of a type that the
//! outer one cannot name, inside an `anyhow::Error`, or as an HTTP response. So they talk through
//! the thread that polls both, as they do about the deadline. An inner call that fails leaves a
//! report, which holds for the attempt if that ends in the same poll, and so has awaited nothing
//! else.
//!
//! The cells that every call touches have no destructor, which would add a check to each access.

use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::num::NonZeroUsize;
use std::ptr::NonNull;
use std::sync::Arc;

use super::inner_result::InnerResult;
use super::loan::Loan;

/// An attempt has a loan only once its pipeline has been entered again.
type LazyLoan = Option<Arc<Loan>>;

thread_local! {
    /// The innermost attempt that is being polled.
    static ENCLOSING: Cell<Option<Enclosing>> = const { Cell::new(None) };
    /// That attempt's loan. It is `None` again when the attempt is left, so nothing leaks.
    static LOAN: Cell<ManuallyDrop<LazyLoan>> = const { Cell::new(ManuallyDrop::new(None)) };
    /// The attempts around that one, outermost first.
    static OUTER: RefCell<Vec<Suspended>> = const { RefCell::new(Vec::new()) };
    static REPORT: Cell<Option<InnerResult>> = const { Cell::new(None) };
    /// Whether a call inside the innermost attempt has ended in this poll, and forbids a repeat.
    static FORBIDS_REPEAT: Cell<bool> = const { Cell::new(false) };
    static IS_TIMING_OUT: Cell<bool> = const { Cell::new(false) };
}

/// What tells a pipeline from all others that exist, also across its reconfigurations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PipelineId(NonZeroUsize);

impl PipelineId {
    /// Returns the ID of the pipeline that alone owns `part`.
    pub(super) fn of<T>(part: &T) -> Self {
        Self(NonNull::from(part).addr())
    }
}

/// An attempt, as a call that begins inside it sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Enclosing {
    pub(super) pipeline: PipelineId,
    /// Whether such a call has all of the attempt's time, and so is to blame for its timeout.
    pub(super) shares_timeout: bool,
    /// Whether such a call is all of an attempt that was declared not to be idempotent.
    pub(super) is_non_idempotent: bool,
}

/// The state of an attempt while one inside it is polled.
struct Suspended {
    attempt: Enclosing,
    loan: LazyLoan,
    forbids_repeat: bool,
}

/// The time in which an attempt is polled. It must end within the same poll.
#[must_use = "the scope ends as soon as it is dropped"]
pub(super) struct AttemptScope {
    is_nested: bool,
}

impl AttemptScope {
    /// Enters `attempt`, with the `loan` that its previous poll has left.
    #[inline]
    pub(super) fn enter(attempt: Enclosing, loan: LazyLoan) -> Self {
        let is_nested = is_inside_attempt();
        if is_nested {
            suspend();
        }

        ENCLOSING.set(Some(attempt));
        if loan.is_some() {
            replace_loan(loan);
        }
        clear_report();
        Self { is_nested }
    }

    /// Returns the attempt's loan, and whether a call inside it forbids a repeat.
    #[inline]
    pub(super) fn leave(self) -> (LazyLoan, bool) {
        (replace_loan(None), FORBIDS_REPEAT.get())
    }
}

impl Drop for AttemptScope {
    #[inline]
    fn drop(&mut self) {
        replace_loan(None);
        if self.is_nested {
            resume();
        } else {
            ENCLOSING.set(None);
            FORBIDS_REPEAT.set(false);
        }
    }
}

#[inline]
fn replace_loan(loan: LazyLoan) -> LazyLoan {
    ManuallyDrop::into_inner(LOAN.replace(ManuallyDrop::new(loan)))
}

/// Sets the state of the innermost attempt aside.
#[inline(never)]
fn suspend() {
    let suspended = Suspended {
        attempt: enclosing().expect("an attempt is being polled"),
        loan: replace_loan(None),
        forbids_repeat: FORBIDS_REPEAT.take(),
    };
    OUTER.with_borrow_mut(|attempts| attempts.push(suspended));
}

#[inline(never)]
fn resume() {
    let outer = OUTER.with_borrow_mut(Vec::pop).expect("it was suspended");
    ENCLOSING.set(Some(outer.attempt));
    replace_loan(outer.loan);
    FORBIDS_REPEAT.update(|inner| inner || outer.forbids_repeat);
}

#[inline]
pub(super) fn enclosing() -> Option<Enclosing> {
    ENCLOSING.get()
}

#[inline]
pub(super) fn is_inside_attempt() -> bool {
    enclosing().is_some()
}

/// Returns the loan of the nearest attempt through `pipeline` around the running code.
pub(super) fn enclosing_loan(pipeline: PipelineId) -> Option<Arc<Loan>> {
    if enclosing()?.pipeline == pipeline {
        let loan = replace_loan(None).unwrap_or_default();
        replace_loan(Some(Arc::clone(&loan)));
        return Some(loan);
    }

    OUTER.with_borrow_mut(|attempts| {
        let outer = attempts
            .iter_mut()
            .rfind(|outer| outer.attempt.pipeline == pipeline)?;
        Some(Arc::clone(outer.loan.get_or_insert_default()))
    })
}

/// Tells the enclosing attempt how a call has ended, in place of any earlier one. A rejection does
/// not hide a failure, however.
pub(super) fn report(result: InnerResult) {
    if result.forbids_repeat && is_inside_attempt() {
        FORBIDS_REPEAT.set(true);
    }

    let failure = REPORT
        .get()
        .filter(|earlier| earlier.classification.is_failure());
    REPORT.set(failure.filter(|_| !result.attempted).or(Some(result)));
}

#[inline]
pub(crate) fn clear_report() {
    REPORT.set(None);
}

#[inline]
pub(super) fn has_report() -> bool {
    REPORT.get().is_some()
}

pub(super) fn take_report() -> Option<InnerResult> {
    REPORT.take()
}

/// Returns whether calls are being dropped because an enclosing one has timed out.
pub(super) fn is_timing_out() -> bool {
    IS_TIMING_OUT.get()
}

/// Runs `drop_attempts` for a timeout. Also returns how far the calls inside those had got.
pub(super) fn time_out<R>(drop_attempts: impl FnOnce() -> R) -> (R, Option<InnerResult>) {
    /// Holds the state of an enclosing timeout, even if a destructor panics.
    struct Restore(bool, Option<InnerResult>);

    impl Drop for Restore {
        fn drop(&mut self) {
            IS_TIMING_OUT.set(self.0);
            REPORT.set(self.1);
        }
    }

    let _restore = Restore(IS_TIMING_OUT.replace(true), REPORT.take());
    (drop_attempts(), REPORT.take())
}
