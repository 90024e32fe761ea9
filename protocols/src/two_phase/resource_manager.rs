//! [`ResourceManager`]: the storage interface behind a two-phase commit participant.

use std::sync::Arc;

use greenroom::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ParticipantLog, ParticipantRecord, TransactionId, Vote};

/// A transactional resource behind a participant, such as a database or a file.
///
/// A resource manager executes requests and persists their records. The protocol decides what to do
/// and when. After a failure, it makes no further requests until it has called
/// [`recover`](Self::recover) again. Test an implementation with `run_conformance_suite` (feature
/// `testkit`).
pub trait ResourceManager: Send + Sync + 'static {
    /// The type of the operations that transactions execute on this resource.
    type Operation: Serialize + DeserializeOwned + Send + 'static;

    /// Returns the log rebuilt from the records that were persisted for the participant `name`. No
    /// previously started request is still in progress at this point.
    ///
    /// # Errors
    ///
    /// Fails if the resource is unavailable. For a participant that is already open, recovery is
    /// retried later.
    fn recover(&self, name: &str) -> impl Future<Output = Result<ParticipantLog, Failure>> + Send;

    /// Executes `operations` so that they can be committed or aborted later, persists them
    /// atomically with `record`, and returns the vote.
    ///
    /// If `record` is `Finished`, the operations must be committed immediately (one-phase commit).
    /// Nothing has to be persisted unless the vote is yes.
    ///
    /// # Errors
    ///
    /// Fails if it is unknown whether the operations were prepared.
    fn prepare(
        self: Arc<Self>,
        record: ParticipantRecord,
        operations: Vec<Self::Operation>,
    ) -> impl Future<Output = Result<Vote, Failure>> + Send;

    /// Commits or aborts the prepared operations, if there are any, and atomically persists
    /// `record`.
    ///
    /// If `is_forced` is `false`, the outcome is the one that the protocol presumes, so losing the
    /// record is harmless.
    ///
    /// # Errors
    ///
    /// Fails if it is unknown whether the outcome was applied.
    fn finish(
        self: Arc<Self>,
        record: ParticipantRecord,
        is_forced: bool,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Returns human-readable descriptions of the locks that transaction `id` holds.
    fn locks(&self, id: &TransactionId) -> impl Future<Output = Vec<String>> + Send;
}
