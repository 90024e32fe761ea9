//! [`OpenTransaction`]: the statements that run before and after the body, with any driver.
//!
//! # Design
//!
//! No driver reports that a transaction has ended, and `COMMIT` and `ROLLBACK` succeed without one.
//! So the body runs inside a savepoint, which exists exactly as long as the transaction. A setting
//! could not replace it, because a failed transaction answers no query.
//!
//! After a timeout or a lost connection, nobody can look for the savepoint. So a cursor keeps the
//! body from committing: a commit must run its query, which fails, unless it has been closed.
//!
//! That takes the snapshot. At repeatable read, a body that starts with `LOCK TABLE` must see what
//! was committed while it waited, so there is no cursor, and such an attempt has an unknown
//! outcome.
//!
//! Nothing here outlives the transaction, which PgBouncer requires.

use std::error::Error;
use std::time::Duration;

use super::attempt::{BoxFuture, Phase, Progress};
use super::error_chain::{AsError, find_sqlstate};
use super::transaction::IsolationLevel;
use crate::classification::Classification;
use crate::deadline::Deadline;
use crate::sqlstate;

/// The SQLSTATE code for a write on a standby, or in a read-only transaction.
const READ_ONLY: &str = "25006";

/// The SQLSTATE code for a statement that needs a transaction block, outside one.
const NO_TRANSACTION: &str = "25P01";

/// The SQLSTATE code for a savepoint that does not exist.
const NO_SAVEPOINT: &str = "3B001";

/// The statement that makes a `COMMIT` fail, with an error that says why.
const GUARD: &str = "DECLARE greenroom_guard CURSOR WITH HOLD FOR \
                     SELECT current_setting('the body of a transaction must not run COMMIT')";

/// The statement that marks the transaction before the body runs.
const MARK: &str = "SAVEPOINT greenroom_transaction";

/// The statement that undoes the body. It fails if the marked transaction has ended.
pub(super) const UNDO: &str = "ROLLBACK TO SAVEPOINT greenroom_transaction";

/// The statements just before `COMMIT`, which fail if the marked transaction has failed or ended.
/// They also detect a lost connection, and wait for deferred constraints, while a retry is still
/// safe and the wait can be canceled.
const CHECK: &str = "SET CONSTRAINTS ALL IMMEDIATE; RELEASE SAVEPOINT greenroom_transaction";

/// The largest `statement_timeout` that the server accepts.
const MAX_STATEMENT_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);

/// An open transaction of any PostgreSQL driver. `D` is the driver's error type.
pub(super) trait OpenTransaction<'a, D>: Send {
    /// Runs the statements in `sql` without preparing them, and returns the first value of their
    /// first row.
    fn run<'s>(&'s mut self, sql: &'s str) -> BoxFuture<'s, Result<Option<String>, D>>;

    fn commit(self) -> BoxFuture<'a, Result<(), D>>;

    fn rollback(self) -> BoxFuture<'a, Result<(), D>>;
}

/// Returns the statements that run before a body at the isolation level `level`.
pub(super) fn mark(level: IsolationLevel) -> String {
    if level.allows_guard() {
        format!("{GUARD}; {MARK}")
    } else {
        MARK.to_owned()
    }
}

/// Runs `mark`, which must leave `transaction` inside the savepoint of [`MARK`]. In the same round
/// trip, shortens `statement_timeout` to the time that is left until the current deadline.
pub(super) fn prepare<'s, D: Send>(
    transaction: &'s mut (dyn OpenTransaction<'_, D> + 's),
    mark: &'s str,
) -> BoxFuture<'s, Result<(), D>> {
    Box::pin(async move {
        let Some(deadline) = Deadline::current() else {
            return transaction.run(mark).await.map(drop);
        };

        let remaining = deadline.remaining().min(MAX_STATEMENT_TIMEOUT);
        let limit = set_statement_timeout(remaining);
        let sql = format!("{mark}; SHOW statement_timeout; {limit}");
        let configured = transaction.run(&sql).await?;

        // Comparing the two on the server would need a query, which takes a snapshot.
        if let Some(configured) = configured.as_deref().and_then(parse_timeout)
            && configured < remaining
        {
            transaction.run(&set_statement_timeout(configured)).await?;
        }

        Ok(())
    })
}

fn set_statement_timeout(timeout: Duration) -> String {
    // Zero would disable the timeout.
    let millis = timeout.as_nanos().div_ceil(1_000_000).max(1);
    format!("SET LOCAL statement_timeout = {millis}")
}

/// Parses a timeout as `SHOW` prints it. Returns `None` for `0`, which means no timeout.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let unit_millis = match unit {
        "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };

    Duration::from_millis(unit_millis).checked_mul(count.parse().ok()?)
}

/// Commits `transaction` if `result`, the result of its body, is `Ok` and [`CHECK`] succeeds.
/// Otherwise rolls it back. Records how it ended in `progress`.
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
        let is_guarded = progress.phase() != Phase::Unguarded;
        let check = if is_guarded {
            &format!("{CHECK}; CLOSE greenroom_guard")
        } else {
            CHECK
        };

        let (phase, error) = match result {
            Err(error) => (phase_after(error.as_error()), error),
            Ok(value) => match transaction.run(check).await {
                Err(error) => (phase_after(&error), error.into()),
                Ok(_) => {
                    commit(transaction, progress).await?;
                    return Ok(value);
                }
            },
        };

        let phase = match (roll_back(transaction).await, phase) {
            (Rollback::TooLate, _) => Phase::Lost,
            (Rollback::Disconnected, _) if !is_guarded => Phase::Unusable(Classification::Unknown),
            // `COMMIT` was never sent, so the outcome is known.
            (Rollback::Disconnected, _) | (Rollback::Done, Some(Phase::Unusable(_))) => {
                Phase::Unusable(Classification::Refused)
            }
            (Rollback::Done, Some(phase)) => phase,
            (Rollback::Done, None) => Phase::Ended(Classification::Ignored),
        };
        progress.set(phase);

        Err(error)
    })
}

async fn commit<'a, D: Error + 'static>(
    transaction: impl OpenTransaction<'a, D>,
    progress: &Progress,
) -> Result<(), D> {
    progress.set(Phase::Committing);
    let committed = transaction.commit().await;

    progress.set(match &committed {
        Ok(()) => Phase::Ended(Classification::Success),
        // Without a SQLSTATE from the server, the commit may have succeeded.
        Err(error) => phase_after(error).unwrap_or(Phase::Unusable(Classification::Unknown)),
    });

    committed
}

/// What a rollback found, whatever the body did with its errors.
enum Rollback {
    /// The body's statements were undone.
    Done,
    /// The transaction had already ended, so the body's statements may have committed.
    TooLate,
    /// The connection is lost, which makes the server roll back.
    Disconnected,
}

async fn roll_back<'a, D: Error + 'static>(
    mut transaction: impl OpenTransaction<'a, D>,
) -> Rollback {
    // The first error can be that of a statement that sqlx had queued, such as an unlock.
    for _ in 0..2 {
        match transaction.run(UNDO).await {
            Ok(_) => {}
            Err(error) if is_mark_missing(&error) => return Rollback::TooLate,
            Err(_) => continue,
        }

        return match transaction.rollback().await {
            Ok(()) => Rollback::Done,
            Err(_) => Rollback::Disconnected,
        };
    }

    Rollback::Disconnected
}

fn is_mark_missing(error: &(dyn Error + 'static)) -> bool {
    matches!(find_sqlstate(error), Some(NO_TRANSACTION | NO_SAVEPOINT))
}

/// Returns the final phase of an attempt that failed with `error`: `Unusable` if its SQLSTATE means
/// read-only or an unknown outcome, and otherwise `Ended`. Returns `None` without a SQLSTATE.
fn phase_after(error: &(dyn Error + 'static)) -> Option<Phase> {
    let code = find_sqlstate(error)?;
    let classification = sqlstate::classify(code);

    // After a failover, only a new connection reaches the new primary.
    let is_unusable = code == READ_ONLY || classification == Classification::Unknown;
    if is_unusable {
        Some(Phase::Unusable(classification))
    } else {
        Some(Phase::Ended(classification))
    }
}
