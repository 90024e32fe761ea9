//! One attempt of a transaction: how it ends, and what the pipeline can conclude at each phase.

use std::error::Error;
use std::pin::Pin;

use parking_lot::Mutex;

use super::error_chain::{AsError, find_sqlstate};
use super::sqlstate;
use crate::classification::Classification;
use crate::pipeline::MakeAttempt;

pub(super) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The statement that checks a transaction just before `COMMIT`. `COMMIT` reports success even if
/// an earlier statement failed or no transaction is open, while this statement fails in both cases.
/// It also detects a connection that is already lost, while a retry is still safe.
pub(super) const CHECK_BEFORE_COMMIT: &str = "SAVEPOINT greenroom_before_commit";

/// How far one attempt of a transaction has got, which decides whether it may have committed and
/// whether its connection can be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Phase {
    /// `COMMIT` has not been sent, so the attempt has no effect if it stops.
    #[default]
    BeforeCommit,
    /// `COMMIT` may have been sent, and has not been answered.
    Committing,
    /// The transaction has ended, and the connection can run another.
    Ended(Classification),
    /// The transaction failed or has an unknown outcome, and the connection must not run another.
    Unusable(Classification),
}

/// The `Phase` of a transaction's latest attempt. The attempt updates it. The pipeline reads it to
/// classify the attempt, and the connection's guard to decide whether to close the connection.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Phase>);

impl Progress {
    pub(super) fn phase(&self) -> Phase {
        *self.0.lock()
    }

    pub(super) fn set(&self, phase: Phase) {
        *self.0.lock() = phase;
    }

    /// Returns the classification of the attempt if it stops now.
    pub(super) fn classification(&self) -> Classification {
        match self.phase() {
            Phase::BeforeCommit => Classification::Refused,
            Phase::Committing => Classification::Unknown,
            Phase::Ended(classification) | Phase::Unusable(classification) => classification,
        }
    }
}

/// An open transaction of any PostgreSQL driver, which can be checked, committed or rolled back.
/// `D` is the driver's error type.
pub(super) trait OpenTransaction<'a, D>: Send {
    /// Checks that the transaction can still commit, by running [`CHECK_BEFORE_COMMIT`].
    fn check(&mut self) -> BoxFuture<'_, Result<(), D>>;

    fn commit(self) -> BoxFuture<'a, Result<(), D>>;

    fn rollback(self) -> BoxFuture<'a, Result<(), D>>;
}

/// Commits `transaction` if `result`, the result of its body, is `Ok` and `CHECK_BEFORE_COMMIT`
/// succeeds. Otherwise rolls it back. Records how it ended in `progress`.
pub(super) fn finish<'a, D, T, E, M>(
    mut transaction: impl OpenTransaction<'a, D> + 'a,
    result: Result<T, E>,
    progress: &'a Progress,
) -> BoxFuture<'a, Result<T, E>>
where
    D: Error + Send + 'static,
    T: Send + 'a,
    E: AsError<M> + From<D> + Send + 'a,
{
    Box::pin(async move {
        let (phase, error) = match result {
            Err(error) => (phase_after(error.as_error()), error),
            Ok(value) => match transaction.check().await {
                Err(error) => (phase_after(&error), error.into()),
                Ok(()) => {
                    progress.set(Phase::Committing);
                    let committed = transaction.commit().await;
                    let phase = match &committed {
                        Ok(()) => Phase::Ended(Classification::Success),
                        // Without a SQLSTATE from the server, the commit may have succeeded.
                        Err(error) => {
                            phase_after(error).unwrap_or(Phase::Unusable(Classification::Unknown))
                        }
                    };
                    progress.set(phase);

                    return committed.map(|()| value).map_err(E::from);
                }
            },
        };

        // The rollback shows whether the connection is lost, whatever the body did with the error.
        let is_connected = transaction.rollback().await.is_ok();
        let phase = match phase {
            _ if !is_connected => Phase::Unusable(Classification::Refused),
            // `COMMIT` was never sent, so the outcome is known.
            Some(Phase::Unusable(_)) => Phase::Unusable(Classification::Refused),
            Some(phase) => phase,
            None => Phase::Ended(Classification::Ignored),
        };
        progress.set(phase);

        Err(error)
    })
}

/// Returns the final phase of an attempt that failed with `error`: `Unusable` if its SQLSTATE means
/// read-only or an unknown outcome, and otherwise `Ended`. Returns `None` without a SQLSTATE.
fn phase_after(error: &(dyn Error + 'static)) -> Option<Phase> {
    let code = find_sqlstate(error)?;
    let classification = sqlstate::classify(code);

    // After a failover, only a new connection reaches the new primary.
    let is_unusable = code == sqlstate::READ_ONLY || classification == Classification::Unknown;
    if is_unusable {
        Some(Phase::Unusable(classification))
    } else {
        Some(Phase::Ended(classification))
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
        self.progress.set(Phase::BeforeCommit);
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
        let is_unusable = matches!(self.progress.phase(), Phase::Unusable(_));
        let can_reconnect = self.source == ConnectionSource::Pool;
        !self.is_running && (can_reconnect || !is_unusable)
    }

    fn can_hedge(&self) -> bool {
        false
    }
}
