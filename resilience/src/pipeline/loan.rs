//! [`Loan`]: lets the calls inside an attempt use its place in the same pipeline.
//!
//! # Design
//!
//! If they needed places of their own, the outer calls could take all places and then wait for
//! their inner ones forever. So one inner call at a time passes the limits on concurrency for free.
//! Any other takes a place of its own, or waits for its turn if there is none.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::policy_rejection::PolicyRejection;
use crate::bulkhead::{Bulkhead, BulkheadPermit};

/// The place of an attempt in its pipeline, as the calls inside it share it.
#[derive(Debug)]
pub(super) struct Loan {
    turn: Arc<Semaphore>,
    /// Stands in for the attempt's permit once that has been released.
    permit: OnceLock<BulkheadPermit>,
}

impl Default for Loan {
    fn default() -> Self {
        Self {
            turn: Arc::new(Semaphore::new(1)),
            permit: OnceLock::new(),
        }
    }
}

impl Loan {
    /// Ends the attempt's part. If an inner call outlives it, as a streamed response can, that call
    /// still counts in `bulkhead`.
    pub(super) fn end(self: Arc<Self>, bulkhead: Option<&Bulkhead>) {
        if let Some(bulkhead) = bulkhead
            && Arc::strong_count(&self) > 1
        {
            let permit = || BulkheadPermit::new(bulkhead.clone(), bulkhead.force_acquire());
            self.permit.get_or_init(permit);
        }
    }
}

/// The state of a call inside an attempt through the same pipeline.
pub(super) struct Borrower {
    loan: Arc<Loan>,
    turn: Turn,
}

type AcquireTurn = dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync;

enum Turn {
    NotRequested,
    Awaited {
        acquire: Pin<Box<AcquireTurn>>,
        /// What ends the call if its turn does not come, unless it is in a queue, too.
        rejection: Option<PolicyRejection>,
    },
    Held {
        _permit: OwnedSemaphorePermit,
    },
}

impl Borrower {
    pub(super) const fn new(loan: Arc<Loan>) -> Self {
        let turn = Turn::NotRequested;
        Self { loan, turn }
    }

    /// Returns whether it is this call's turn, which then lasts until the call ends.
    pub(super) fn try_take_turn(&mut self) -> bool {
        if matches!(self.turn, Turn::NotRequested)
            && let Ok(permit) = Arc::clone(&self.loan.turn).try_acquire_owned()
        {
            self.turn = Turn::Held { _permit: permit };
        }

        matches!(self.turn, Turn::Held { .. })
    }

    pub(super) fn await_turn(&mut self, rejection: Option<PolicyRejection>) {
        let acquire = Box::pin(Arc::clone(&self.loan.turn).acquire_owned());
        self.turn = Turn::Awaited { acquire, rejection };
    }

    /// Returns `Pending` without registering the waker if the call does not wait for its turn.
    pub(super) fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Turn::Awaited { acquire, .. } = &mut self.turn else {
            return Poll::Pending;
        };

        let permit = ready!(acquire.as_mut().poll(cx)).expect("the semaphore is never closed");
        self.turn = Turn::Held { _permit: permit };
        Poll::Ready(())
    }

    /// Ends any wait for the turn, and returns the rejection that the wait has put off.
    pub(super) fn stop_waiting(&mut self) -> Option<PolicyRejection> {
        let Turn::Awaited { rejection, .. } = &mut self.turn else {
            return None;
        };

        let rejection = rejection.take();
        self.turn = Turn::NotRequested;
        rejection
    }
}

impl fmt::Debug for Borrower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.turn {
            Turn::NotRequested => "NotRequested",
            Turn::Awaited { .. } => "Awaited",
            Turn::Held { .. } => "Held",
        })
    }
}
