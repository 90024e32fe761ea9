//! One attempt of a transaction: what the pipeline can conclude at each phase.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::transaction::IsolationLevel;
use crate::classification::Classification;
use crate::logging;
use crate::pipeline::MakeAttempt;

pub(super) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// How far one attempt of a transaction has got, which decides whether it may have committed and
/// whether its connection can be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Phase {
    /// `COMMIT` has not been sent, so the attempt has no effect if it stops.
    #[default]
    BeforeCommit,
    /// The body has begun, and nothing keeps it from committing.
    Unguarded,
    /// `COMMIT` may have been sent, and has not been answered.
    Committing,
    /// The transaction has ended, and the connection can run another.
    Ended(Classification),
    /// The transaction failed or has an unknown outcome, and the connection must not run another.
    Unusable(Classification),
    /// The body or the driver ended the transaction, so any part of the body may have committed.
    Lost,
}

/// The `Phase` of a transaction's latest attempt. The attempt updates it. The pipeline reads it to
/// classify the attempt, and the connection's guard to decide whether to close the connection.
#[derive(Debug, Default)]
pub(super) struct Progress {
    phase: Mutex<Phase>,
    /// Whether an attempt before the latest had an unknown outcome.
    follows_unknown: AtomicBool,
}

impl Progress {
    pub(super) fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    pub(super) fn set(&self, phase: Phase) {
        if phase == Phase::Lost {
            logging::warn!(
                "a PostgreSQL transaction ended inside its body, so part of it may have committed; \
                 the body ran COMMIT or ROLLBACK, or a nested `begin` of sqlx did not complete"
            );
        }

        *self.phase.lock() = phase;
    }

    pub(super) fn start_body(&self, level: IsolationLevel) {
        if !level.allows_guard() {
            self.set(Phase::Unguarded);
        }
    }

    fn start_attempt(&self) {
        if self.classification() == Classification::Unknown {
            self.follows_unknown.store(true, Ordering::Relaxed);
        }

        self.set(Phase::BeforeCommit);
    }

    /// Returns whether statements may have committed, whatever the latest classification says.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.phase() == Phase::Lost || self.follows_unknown.load(Ordering::Relaxed)
    }

    /// Returns the classification of the attempt if it stops now.
    pub(super) fn classification(&self) -> Classification {
        match self.phase() {
            Phase::BeforeCommit => Classification::Refused,
            Phase::Unguarded | Phase::Committing => Classification::Unknown,
            Phase::Ended(classification) | Phase::Unusable(classification) => classification,
            // This says nothing about the health of the server.
            Phase::Lost => Classification::Ignored,
        }
    }
}

/// Where the attempts of a transaction get their connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionSource {
    /// Each attempt takes a connection from a pool.
    Pool,
    /// All attempts use the same client.
    #[cfg(feature = "tokio-postgres")]
    Client,
}

/// The factory for the attempts of a transaction, which never run concurrently.
pub(super) struct Attempts<'a, F> {
    pub(super) make_attempt: F,
    pub(super) progress: &'a Progress,
    pub(super) source: ConnectionSource,
    pub(super) is_running: bool,
}

impl<'a, F, T, E> MakeAttempt<T, E> for Attempts<'a, F>
where
    F: FnMut() -> BoxFuture<'a, Result<T, E>>,
{
    type Future = BoxFuture<'a, Result<T, E>>;

    fn make_attempt(&mut self, _: u32, _: impl FnOnce() -> bool) -> Self::Future {
        self.is_running = true;
        self.progress.start_attempt();
        (self.make_attempt)()
    }

    fn reclaim(&mut self, _: Pin<&mut Self::Future>) -> bool {
        self.is_running = false;
        true
    }

    fn is_rolled_back(&self) -> bool {
        self.progress.phase() == Phase::BeforeCommit
    }

    fn can_retry(&self) -> bool {
        match self.progress.phase() {
            _ if self.is_running => false,
            // Even an idempotent transaction is only safe to repeat as a whole.
            Phase::Lost => false,
            Phase::Unusable(_) => self.source == ConnectionSource::Pool,
            Phase::BeforeCommit | Phase::Unguarded | Phase::Committing | Phase::Ended(_) => true,
        }
    }

    fn can_hedge(&self) -> bool {
        false
    }
}
