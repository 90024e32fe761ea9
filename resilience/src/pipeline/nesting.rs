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
    /// The pipeline of the innermost attempt that is being polled.
    static PIPELINE: Cell<Option<PipelineId>> = const { Cell::new(None) };
    /// That attempt's loan. It is `None` again when the attempt is left, so nothing leaks.
    static LOAN: Cell<ManuallyDrop<LazyLoan>> = const { Cell::new(ManuallyDrop::new(None)) };
    /// The attempts around that one, outermost first.
    static OUTER: RefCell<Vec<(PipelineId, LazyLoan)>> = const { RefCell::new(Vec::new()) };
    static REPORT: Cell<Option<InnerResult>> = const { Cell::new(None) };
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

/// The time in which an attempt is polled. It must end within the same poll.
#[must_use = "the scope ends as soon as it is dropped"]
pub(super) struct AttemptScope {
    outer: Option<PipelineId>,
}

impl AttemptScope {
    /// Enters an attempt through `pipeline`, with the `loan` that its previous poll has left.
    #[inline]
    pub(super) fn enter(pipeline: PipelineId, loan: LazyLoan) -> Self {
        let outer = PIPELINE.replace(Some(pipeline));
        if let Some(outer) = outer {
            suspend(outer);
        }

        replace_loan(loan);
        clear_report();
        Self { outer }
    }

    /// Returns the attempt's loan, if its pipeline has been entered again.
    #[inline]
    pub(super) fn leave(self) -> LazyLoan {
        replace_loan(None)
    }
}

impl Drop for AttemptScope {
    #[inline]
    fn drop(&mut self) {
        replace_loan(None);
        PIPELINE.set(self.outer);
        if self.outer.is_some() {
            resume();
        }
    }
}

#[inline]
fn replace_loan(loan: LazyLoan) -> LazyLoan {
    ManuallyDrop::into_inner(LOAN.replace(ManuallyDrop::new(loan)))
}

#[inline(never)]
fn suspend(outer: PipelineId) {
    OUTER.with_borrow_mut(|attempts| attempts.push((outer, replace_loan(None))));
}

#[inline(never)]
fn resume() {
    let (_, loan) = OUTER.with_borrow_mut(Vec::pop).expect("it was suspended");
    replace_loan(loan);
}

#[inline]
pub(super) fn is_inside_attempt() -> bool {
    PIPELINE.get().is_some()
}

/// Returns the loan of the nearest attempt through `pipeline` around the running code.
pub(super) fn enclosing_loan(pipeline: PipelineId) -> Option<Arc<Loan>> {
    if PIPELINE.get()? == pipeline {
        let loan = replace_loan(None).unwrap_or_default();
        replace_loan(Some(Arc::clone(&loan)));
        return Some(loan);
    }

    OUTER.with_borrow_mut(|attempts| {
        let (_, loan) = attempts.iter_mut().rfind(|(id, _)| *id == pipeline)?;
        Some(Arc::clone(loan.get_or_insert_default()))
    })
}

/// Tells the enclosing attempt how a call has ended, in place of any earlier one.
pub(super) fn report(result: InnerResult) {
    REPORT.set(Some(result));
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
