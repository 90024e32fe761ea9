//! [`ResourceManager`]: the storage interface behind a two-phase commit participant.

use std::future::ready;

use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::two_phase::{self as core, Decision, TransactionId, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::discovery::EndpointName;

pub(super) type RawRecord = core::ParticipantRecord<EndpointName>;
pub(super) type RawLog = core::ParticipantLog<EndpointName>;

/// A transactional resource behind a participant, such as a database or a file.
///
/// A resource manager executes requests, and stores the [record](ParticipantRecord) of each one
/// atomically with its effect. The protocol decides what to do and when. Requests for different
/// transactions run concurrently. After an error, there are no further requests until
/// [`recover`](Self::recover) has been called again.
///
/// `docs/protocols/two_phase.md#a-resource-of-your-own` has an example. Test an implementation with
/// `run_conformance_suite` (feature `testkit`).
pub trait ResourceManager: Send + Sync + 'static {
    /// The type of the operations that transactions execute on this resource.
    type Operation: Serialize + DeserializeOwned + Send + 'static;

    /// Returns whether all nodes reach the same data, as they do with a database server. Default:
    /// `false`.
    ///
    /// All nodes can start the participant of a shared resource, and one of them is active. Its
    /// [`recover`](Self::recover) must make the requests of earlier owners fail, because one may
    /// only have been paused.
    fn is_shared(&self) -> bool {
        false
    }

    /// Returns the log of all records that were stored for the participant `name`, and takes the
    /// locks of its prepared transactions again. No earlier request is still in progress.
    ///
    /// # Errors
    ///
    /// Fails if the resource is unavailable. For a participant that is already open, recovery is
    /// retried later.
    fn recover(&self, name: &str) -> impl Future<Output = Result<ParticipantLog, Failure>> + Send;

    /// Executes `operations` so that they can be committed or aborted later, even after a crash,
    /// and stores them with `record`. A no vote leaves nothing behind.
    ///
    /// Everything that the operations read or write must stay locked until
    /// [`finish`](Self::finish). If another transaction holds such a lock, wait for it, or vote no
    /// with [`LockConflict`](super::NoVoteReason::LockConflict), which is retried.
    ///
    /// # Errors
    ///
    /// Fails if it is unknown whether the operations were prepared.
    fn prepare(
        &self,
        record: ParticipantRecord,
        operations: Vec<Self::Operation>,
    ) -> impl Future<Output = Result<Vote, Failure>> + Send;

    /// Applies `decision` to the prepared operations of the transaction, if there are any, stores
    /// `record`, and releases the locks.
    ///
    /// # Errors
    ///
    /// Fails if it is unknown whether the decision was applied.
    fn finish(
        &self,
        record: ParticipantRecord,
        decision: Decision,
    ) -> impl Future<Output = ActorResult> + Send;

    /// Like [`prepare`](Self::prepare), but a yes vote means that the operations are committed.
    /// This is for a transaction without other participants.
    ///
    /// # Errors
    ///
    /// Fails if it is unknown whether the operations were committed.
    fn commit_one_phase(
        &self,
        record: ParticipantRecord,
        operations: Vec<Self::Operation>,
    ) -> impl Future<Output = Result<Vote, Failure>> + Send;

    /// Describes the locks that the transaction `id` holds, for operators. Default: none.
    fn locks(&self, id: &TransactionId) -> impl Future<Output = Vec<String>> + Send {
        let _ = id;
        ready(Vec::new())
    }
}

/// What a participant must remember of one request to its [`ResourceManager`].
///
/// Store either each record, or a [`ParticipantLog`] to which it is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ParticipantRecord(pub(super) RawRecord);

impl ParticipantRecord {
    /// Returns the ID of the transaction.
    #[must_use]
    pub const fn id(&self) -> &TransactionId {
        self.0.id()
    }
}

#[doc(hidden)]
impl From<RawRecord> for ParticipantRecord {
    fn from(record: RawRecord) -> Self {
        Self(record)
    }
}

/// The summary of a participant's [records](ParticipantRecord). It forgets the transactions that no
/// longer matter, so it stays small. The default is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ParticipantLog(pub(super) RawLog);

impl ParticipantLog {
    /// Adds `record`. Records must be applied in the order in which they were stored.
    pub fn apply(&mut self, record: &ParticipantRecord) {
        self.0.apply(&record.0);
    }
}
