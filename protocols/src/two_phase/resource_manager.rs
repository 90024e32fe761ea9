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
/// # Examples
///
/// With each request, a resource manager gets a [`ParticipantRecord`], which it stores in the same
/// atomic write as the request's effect. This one keeps counters in a file, which it replaces at
/// each change. `main` tests it with `run_conformance_suite` (feature `testkit`).
///
/// ```
/// use std::collections::BTreeMap;
/// use std::fs::{self, File};
/// use std::io::{ErrorKind, Write};
/// use std::path::PathBuf;
///
/// use greenroom::codec;
/// use greenroom::prelude::*;
/// use greenroom::two_phase::{
///     Decision, NoVoteReason, ParticipantLog, ParticipantRecord, ResourceManager, TransactionId,
///     Vote, run_conformance_suite,
/// };
/// use serde::{Deserialize, Serialize};
/// use tokio::sync::Mutex;
///
/// type Counts = BTreeMap<String, i64>;
///
/// /// Adds an amount to the named counter, which must not become negative.
/// #[derive(Serialize, Deserialize)]
/// struct Add(String, i64);
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Stock {
///     log: ParticipantLog,
///     counts: Counts,
///     /// The new counts of each prepared transaction. These counters are locked.
///     prepared: BTreeMap<TransactionId, Counts>,
/// }
///
/// impl Stock {
///     /// Returns the new values of the counters that `operations` use.
///     fn execute(&self, operations: Vec<Add>) -> Result<Counts, NoVoteReason> {
///         let mut changes = Counts::new();
///         for Add(name, amount) in operations {
///             if self.prepared.values().any(|locked| locked.contains_key(&name)) {
///                 return Err(NoVoteReason::LockConflict);
///             }
///
///             let stored = self.counts.get(&name).copied().unwrap_or_default();
///             let count = changes.entry(name).or_insert(stored);
///             *count += amount;
///             if *count < 0 {
///                 return Err(NoVoteReason::Declined("out of stock".to_owned()));
///             }
///         }
///         Ok(changes)
///     }
/// }
///
/// struct StockFile {
///     directory: PathBuf,
///     stock: Mutex<Stock>,
/// }
///
/// impl StockFile {
///     /// Adds `record` to `stock`, and replaces the file atomically and durably.
///     fn save(&self, stock: &mut Stock, record: &ParticipantRecord) -> ActorResult {
///         stock.log.apply(record);
///
///         let mut file = File::create(self.directory.join("new"))?;
///         file.write_all(&codec::encode(1, stock)?)?;
///         file.sync_all()?;
///
///         fs::rename(self.directory.join("new"), self.directory.join("stock"))?;
///         #[cfg(unix)]
///         File::open(&self.directory)?.sync_all()?;
///         Ok(())
///     }
/// }
///
/// impl ResourceManager for StockFile {
///     type Operation = Add;
///
///     async fn recover(&self, _: &str) -> Result<ParticipantLog, Failure> {
///         let mut stock = self.stock.lock().await;
///         *stock = match fs::read(self.directory.join("stock")) {
///             Ok(bytes) => codec::decode(&bytes, 1, |stored| stored.unsupported())?,
///             Err(error) if error.kind() == ErrorKind::NotFound => Stock::default(),
///             Err(error) => return Err(error.into()),
///         };
///         Ok(stock.log.clone())
///     }
///
///     async fn prepare(
///         &self,
///         record: ParticipantRecord,
///         adds: Vec<Add>,
///     ) -> Result<Vote, Failure> {
///         let mut stock = self.stock.lock().await;
///         let changes = match stock.execute(adds) {
///             Ok(changes) => changes,
///             Err(reason) => return Ok(Vote::No(reason)),
///         };
///
///         stock.prepared.insert(record.id().clone(), changes);
///         self.save(&mut stock, &record)?;
///         Ok(Vote::Yes)
///     }
///
///     async fn finish(&self, record: ParticipantRecord, decision: Decision) -> ActorResult {
///         let mut stock = self.stock.lock().await;
///         let changes = stock.prepared.remove(record.id()).unwrap_or_default();
///         if decision == Decision::Commit {
///             stock.counts.extend(changes);
///         }
///         self.save(&mut stock, &record)
///     }
///
///     async fn commit_one_phase(
///         &self,
///         record: ParticipantRecord,
///         adds: Vec<Add>,
///     ) -> Result<Vote, Failure> {
///         let mut stock = self.stock.lock().await;
///         let changes = match stock.execute(adds) {
///             Ok(changes) => changes,
///             Err(reason) => return Ok(Vote::No(reason)),
///         };
///
///         stock.counts.extend(changes);
///         self.save(&mut stock, &record)?;
///         Ok(Vote::Yes)
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> std::io::Result<()> {
///     let directory = tempfile::tempdir()?;
///     let open = async || StockFile {
///         directory: directory.path().to_owned(),
///         stock: Mutex::default(),
///     };
///     let add = |name: &str, amount| Add(name.to_owned(), amount);
///     let count = async |file: &StockFile, name: &str| {
///         let stock = file.stock.lock().await;
///         stock.counts.get(name).copied().unwrap_or_default()
///     };
///
///     run_conformance_suite(open, add, count).await;
///     Ok(())
/// }
/// ```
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
