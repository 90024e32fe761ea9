//! [`TransactionBuilder`]: the settings of a retried transaction.

use super::attempt::{Attempts, BoxFuture, ConnectionSource, Progress};
#[cfg(feature = "deadpool-postgres")]
use super::cancel::Canceler;
use crate::call_effect::Outcome;
use crate::pipeline::{CallError, CallFuture, CallOptions, Pipeline};

/// The isolation level of a transaction; see "Transaction Isolation" in the PostgreSQL manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IsolationLevel {
    /// Each statement sees the data that was committed before it began. PostgreSQL's default.
    ReadCommitted,
    /// All statements see one snapshot. Updating a row that has changed since is a conflict.
    RepeatableRead,
    /// Transactions behave as if they ran one at a time, or fail with a conflict.
    Serializable,
}

impl IsolationLevel {
    /// Returns whether a cursor may keep the body from committing, although it takes the snapshot.
    pub(super) const fn allows_guard(self) -> bool {
        !matches!(self, Self::RepeatableRead)
    }
}

/// A builder for a transaction that a pipeline retries as a whole. Created by
/// [`Pipeline::transaction`].
///
/// The guide, `docs/resilience/sql.md` in the repository, describes which failures are
/// retried.
#[derive(Debug, Clone)]
#[must_use = "a transaction builder does nothing until one of its `run` methods is called"]
pub struct TransactionBuilder<'p> {
    pipeline: &'p Pipeline,
    options: CallOptions,
    pub(super) isolation_level: IsolationLevel,
    #[cfg(feature = "deadpool-postgres")]
    pub(super) canceler: Canceler,
}

impl Pipeline {
    /// Returns a builder for a PostgreSQL transaction at `isolation_level`, which this pipeline
    /// retries as a whole. See the [`postgres`](crate::postgres) module for an example.
    pub fn transaction(&self, isolation_level: IsolationLevel) -> TransactionBuilder<'_> {
        TransactionBuilder {
            pipeline: self,
            options: CallOptions::new(),
            isolation_level,
            #[cfg(feature = "deadpool-postgres")]
            canceler: Canceler::new(tokio_postgres::NoTls),
        }
    }
}

impl TransactionBuilder<'_> {
    /// Sets all options of the call, replacing any that were set earlier.
    pub const fn options(mut self, options: CallOptions) -> Self {
        self.options = options;
        self
    }

    /// Marks the transaction as safe to commit more than once, so that it is also retried if the
    /// outcome of `COMMIT` is unknown.
    ///
    /// Default: it commits at most once, even if the pipeline is idempotent.
    pub const fn idempotent(mut self) -> Self {
        self.options = self.options.idempotent();
        self
    }

    /// Runs the attempts of this transaction through the pipeline. Each must report its phase to
    /// `progress`.
    pub(super) fn run<'a, T: Send + 'a, E: Send + 'a>(
        &'a self,
        progress: &'a Progress,
        source: ConnectionSource,
        make_attempt: impl FnMut() -> BoxFuture<'a, Result<T, E>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, CallError<E>>> {
        let attempts = Attempts {
            make_attempt,
            progress,
            source,
            is_running: false,
        };

        let classifier = |_: &Result<T, E>| progress.classification();

        // A pipeline that is idempotent for the sake of its reads must not repeat a commit.
        let options = self.options.or_idempotent(false);
        let call = CallFuture::new(self.pipeline, options, classifier, attempts);

        Box::pin(async move {
            let mut result = call.await;
            if let Err(CallError::Inner(_, outcome, _)) = &mut result
                && progress.is_in_doubt()
            {
                *outcome = Outcome::Unknown;
            }

            result
        })
    }
}
