//! [`Participant`]: what keeps something that transactions change.

use std::sync::Arc;

use greenroom::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ParticipantLog, ParticipantRecord, TransactionId, Vote};

/// Keeps something that transactions change: a database, a file.
///
/// It does what it is told, and remembers it. What to do when is the protocol's work, which asks
/// nothing more of one after a failure but to [open](Self::open) it again.
/// [`conforms`](super::conforms) tests one.
pub trait ResourceManager: Send + Sync + 'static {
    /// What it can be asked to do.
    type Operation: Serialize + DeserializeOwned + Send + 'static;

    /// Finds out what it has written down under this name. Nothing is under way that was begun
    /// before.
    ///
    /// # Errors
    ///
    /// If it can't be used. Later on it is tried again.
    fn recover(&self, name: &str) -> impl Future<Output = Result<ParticipantLog, Failure>> + Send;

    /// Does all of these works in such a way that they can be committed or aborted later, and
    /// writes that down with the entry, in one. If the entry is [finished](Entry::Finished), they
    /// are committed with it at once. Nothing has to be kept unless it votes yes.
    ///
    /// # Errors
    ///
    /// If it is not known whether it was done.
    fn prepare(
        self: Arc<Self>,
        record: ParticipantRecord,
        operations: Vec<Self::Operation>,
    ) -> impl Future<Output = Result<Vote, Failure>> + Send;

    /// Commits or aborts what was prepared, if anything was, and writes down the entry, in one.
    /// What is not *forced* is an end that would be presumed without the entry.
    ///
    /// # Errors
    ///
    /// If it is not known whether it was done.
    fn finish(
        self: Arc<Self>,
        record: ParticipantRecord,
        is_forced: bool,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// What nobody else can use until this transaction has an end, for people to read.
    fn locks(&self, id: &TransactionId) -> impl Future<Output = Vec<String>> + Send;
}
