//! [`Sagas`]: the handle to sagas that are spread over the nodes of a cluster.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols::host::Retry;
use greenroom_protocols::internal::{Sample, Statistics};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::saga::SagaOutcome;
use greenroom_resilience::deadline::{self, Deadline};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout_at;

use super::admission::{Admission, Slot};
use super::admission_config::{AdmissionConfig, AdmissionInfo};
use super::definition::{SagaDefinition, SagaSignal};
use super::error::{Aborted, SagaError};
use super::hosted::{Action, Answer, SagaClient, SagaHost, SagaResult};
use super::info::SagasInfo;
use super::input::migrate_value;
use super::status::{ActiveSaga, HistoryEvent, SagaState};
use crate::runtime::EntityRuntime;
use crate::sagas::{BUCKETS, bucket_of, check_id, check_size};

/// The time after which a request is repeated, because it may have been lost.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The same for a request that is answered only when its saga finishes. It doubles each time.
const WAIT_TIMEOUTS: RangeInclusive<Duration> = ATTEMPT_TIMEOUT..=Duration::from_secs(60);

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// It outlasts an election and the expiry of a lease.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle to the sagas of one [`SagaDefinition`] in a whole cluster, whose input has type `I` and
/// whose result has type `O`. Cheap to clone.
///
/// Each saga runs on one node at a time, and on another one if that fails or leaves. All methods
/// work on any node. The guide `docs/entities/sagas.md` has an example, and lists the guarantees.
///
/// After such a takeover, attempts that were in flight are repeated with the same idempotency keys.
/// Failing steps keep their counts and delays, and a stuck compensation gets one more attempt.
///
/// The completion of a step waits up to 100 ms to share a write with that of a concurrent step,
/// unless another step can start.
#[doc(alias = "process manager", alias = "orchestrator", alias = "workflow")]
pub struct Sagas<I, O = ()> {
    shared: Arc<Shared>,
    /// The schema version with which inputs and signals are encoded.
    version: u32,
    migrate_result: Arc<MigrateRecord>,
    types: PhantomData<fn(I) -> O>,
}

/// Converts the record of a saga's result to the version of a handle.
type MigrateRecord = dyn Fn(Bytes) -> Result<Bytes, CodecError> + Send + Sync;

/// A handle to [`Sagas`] of any type. It can do everything except start one or decode its result.
pub type AnySagas = Sagas<!, !>;

struct Shared {
    client: SagaClient,
    /// By partition of the store, because calls that wait for one would take the slots of the
    /// others.
    admissions: Vec<Arc<Admission>>,
    /// How long a request is retried.
    timeout: Mutex<Duration>,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static, O> Sagas<I, O> {
    /// Starts the saga `id` with `input`, unless it exists, and waits until that is durable. From
    /// then on, the saga finishes even if this node fails.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Overloaded`] if the call is not admitted, [`SagaError::DuplicateId`] if
    /// `id` was used with a different input, and [`SagaError::Input`] if `id` exceeds 1 KiB,
    /// `input` is too large or the saga's node cannot decode it. Otherwise, it fails like
    /// [`cancel`](Self::cancel). See `docs/entities/sagas.md#overload` and
    /// `docs/entities/sagas.md#limits`.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be started.
    pub async fn start(&self, id: impl Into<String>, input: I) -> Result<(), SagaError> {
        let input = self.encode("the input of a saga", &input)?;
        Shared::start(Arc::clone(&self.shared), id.into(), Action::Start(input)).await
    }
}

impl<I, O> Sagas<I, O>
where
    I: Serialize + DeserializeOwned + Send + Sync + 'static,
    O: Serialize + DeserializeOwned,
{
    /// [Starts](Self::start) the saga `id` and waits for its [result](Self::result). Repeating the
    /// call on any node waits for the same saga, for as long as that is retained.
    ///
    /// See `docs/entities/sagas.md#retention`.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start) and [`result`](Self::result).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a saga that has started keeps running.
    pub async fn run(
        &self,
        id: impl Into<String>,
        input: I,
    ) -> Result<Result<O, Aborted>, SagaError> {
        let input = self.encode("the input of a saga", &input)?;
        let result = self.shared.run(&id.into(), input).await?;
        decode_result(&self.shared.client, result, &*self.migrate_result)
    }
}

impl<I, O: Serialize + DeserializeOwned> Sagas<I, O> {
    /// Waits until the saga `id` has finished. Returns the result of its last step, or the reason
    /// why it was compensated.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::NotFound`] if there is no such saga, and [`SagaError::Result`] if the
    /// result cannot be decoded. Otherwise, it fails like [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn result(&self, id: impl Into<String>) -> Result<Result<O, Aborted>, SagaError> {
        let result = self.shared.result(&id.into()).await?;
        decode_result(&self.shared.client, result, &*self.migrate_result)
    }
}

const fn outcome_of(result: &SagaResult) -> SagaOutcome {
    match result {
        Ok(_) => SagaOutcome::Completed,
        Err(_) => SagaOutcome::Compensated,
    }
}

fn decode_result<O: Serialize + DeserializeOwned>(
    client: &SagaClient,
    result: SagaResult,
    migrate: &MigrateRecord,
) -> Result<Result<O, Aborted>, SagaError> {
    let decode = |record: &[u8]| Stored::parse(record)?.decode();

    let value = match result {
        Err(aborted) => return Ok(Err(aborted)),
        Ok(record) if record.is_empty() => Err(CodecError::new(
            "an operator has erased the result, or it could not be stored, as its node has logged",
        )),
        Ok(record) if codec::encode(1, &()).is_ok_and(|unit| unit == record) => {
            let absent = "there is none, for example because `force_finish` skipped the last step";
            decode(&record).map_err(|_| CodecError::new(absent))
        }
        Ok(record) => client
            .runtime
            .read_result(record, migrate)
            .and_then(|value| decode(&value)),
    };
    value.map(Ok).map_err(SagaError::Result)
}

impl<I, O> Sagas<I, O> {
    /// Sets the [version](super::SagaDefinitionBuilder::version) that the inputs, signals and
    /// results of a client have, and the hook that converts results of other versions. Default: 1,
    /// with no migration. A handle of a node that runs the sagas has those of its definition.
    ///
    /// The hook is not called for `()`, nor for the reply of an entity. That has
    /// [its own hook](crate::DurableEntity::migrate_reply), so this node must host its
    /// type or have a client of it.
    #[must_use]
    pub fn version(mut self, version: u32, migrate: fn(Stored<'_>) -> Result<O, CodecError>) -> Self
    where
        O: Serialize + DeserializeOwned + 'static,
    {
        let migrate = move |stored: Stored<'_>| codec::encode(version, &migrate(stored)?).map(Some);

        self.version = version;
        self.migrate_result = Arc::new(move |record| migrate_value(record, version, &migrate));
        self
    }

    /// Sends `signal` to the saga `id`, and waits until that is durable. `Ok` means that the signal
    /// has beaten its timeout. It is kept if the saga does not wait for it yet, or if an entity has
    /// only committed its start so far. A repeat with the same value has no effect and also returns
    /// `Ok`, for as long as the saga is retained.
    ///
    /// A saga takes one value for each signal, so another value is an error. A repeat learns
    /// whether the signal or the timeout has won, even after the saga has finished. A signal that
    /// has won does not keep the saga from being compensated for another reason.
    ///
    /// # Errors
    ///
    /// The signal was not accepted if the error is [`SagaError::SignalTimedOut`],
    /// [`Finished`](SagaError::Finished), [`NotFound`](SagaError::NotFound),
    /// [`SignalConflict`](SagaError::SignalConflict), [`UnknownStep`](SagaError::UnknownStep) or
    /// [`Input`](SagaError::Input). Otherwise, it fails like [`cancel`](Self::cancel), and can be
    /// repeated.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the signal may or may not be accepted.
    pub async fn signal<T: Serialize + DeserializeOwned>(
        &self,
        id: impl Into<String>,
        signal: SagaSignal<T>,
        value: T,
    ) -> Result<(), SagaError> {
        let value = self.encode("a signal", &value)?;
        let signal = Action::Signal(signal.stored_name.to_owned(), value);
        self.shared.signal(&id.into(), signal).await
    }

    /// Waits like [`result`](Self::result), but returns only whether the saga has completed.
    /// Returns `None` if there is no such saga.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn outcome(&self, id: impl Into<String>) -> Result<Option<SagaOutcome>, SagaError> {
        match self.shared.result(&id.into()).await {
            Ok(result) => Ok(Some(outcome_of(&result))),
            Err(SagaError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the state of the saga `id`, or `None` if there is no such saga.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Unavailable`] if no node has answered within the
    /// [timeout](Self::set_timeout) or the caller's [`Deadline`], and [`SagaError::Stopped`] if
    /// this node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn status(&self, id: impl Into<String>) -> Result<Option<SagaState>, SagaError> {
        Ok(match self.shared.call(&id.into(), Action::Status).await? {
            Answer::State(state) => Some(*state),
            _ => None,
        })
    }

    /// Returns the history of the saga `id`, or `None` if there is no such saga, or the history is
    /// no longer retained.
    ///
    /// See `docs/entities/sagas.md#retention`.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn history(
        &self,
        id: impl Into<String>,
    ) -> Result<Option<Vec<HistoryEvent>>, SagaError> {
        Ok(match self.shared.call(&id.into(), Action::History).await? {
            Answer::History(events) => Some(events),
            _ => None,
        })
    }

    /// Returns the unfinished sagas of all nodes, except those that only
    /// [wait](Self::waiting). They are ordered by ID.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn in_flight(&self) -> Result<Vec<ActiveSaga>, SagaError> {
        self.shared.list(Action::InFlight, "", usize::MAX).await
    }

    /// Returns up to `limit` of the sagas that only sleep or wait for signals, ordered by ID. Pass
    /// `""` as `after` for the first page, and the last ID of a page for the next one.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn waiting(&self, after: &str, limit: usize) -> Result<Vec<ActiveSaga>, SagaError> {
        self.shared.list(Action::Waiting(limit), after, limit).await
    }

    /// Requests compensation of the saga `id`, and waits until the request is durable. Returns
    /// `false` if the saga does not exist, has finished, has passed its pivot or has started a
    /// retriable step. A pivot that is in flight can still complete.
    ///
    /// A [suspended](SagaError::Suspended) saga uses the compensations that this release has for
    /// steps of the same names. If it needs another one, it stays suspended with the request.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status). Also returns [`SagaError::Suspended`] if the request needs
    /// code that the saga's node lacks, and [`SagaError::Overloaded`] if that node
    /// has no room to wake it up.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be cancelled.
    pub async fn cancel(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.shared.control(&id.into(), Action::Cancel).await
    }

    /// Retries the failed steps and the stuck compensations of the saga `id` now. Returns `false`
    /// if the saga does not exist or has finished.
    ///
    /// This also ends the delay of a [`retry_after`](super::StepError::retry_after) early. Such a
    /// delay holds up neither the saga's deadline nor a cancellation.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the steps may or may not be retried.
    pub async fn resume(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.shared.control(&id.into(), Action::Resume).await
    }

    /// Lets the saga `id` time out and give up again, like `greenroom sagas clear-doubt`. Returns
    /// `false` if it does not exist or has finished.
    ///
    /// After a restore, each saga that can have started before the work was resumed is
    /// [in doubt](ActiveSaga::is_in_doubt), because the lost cluster may have finished it. It only
    /// goes forward: its waits for signals and its deadline do not expire, and its steps are
    /// retried unless another service confirms a refusal. Call this once its receivers show that
    /// nothing has happened that the saga does not know. Otherwise, send the lost
    /// [signal](Self::signal) again, or call [`force_finish`](Self::force_finish). A
    /// [cancellation](Self::cancel) also ends the doubt.
    ///
    /// See `docs/cluster/backup.md`.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the doubt may or may not be cleared.
    pub async fn clear_doubt(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.shared.control(&id.into(), Action::ClearDoubt).await
    }

    /// Finishes the saga `id` with `outcome`, without running any more steps or compensations.
    /// Returns `false` if the saga does not exist or has finished.
    ///
    /// This is for a saga that cannot finish, such as one that was restored after it had finished.
    /// The caller must make its effects agree with `outcome`. See `docs/cluster/backup.md`.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel). Returns [`SagaError::RestoredStep`] if the saga is in
    /// doubt, and a step on an entity does not agree with `outcome`.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be finished.
    pub async fn force_finish(
        &self,
        id: impl Into<String>,
        outcome: SagaOutcome,
    ) -> Result<bool, SagaError> {
        let finish = Action::ForceFinish(outcome);
        self.shared.control(&id.into(), finish).await
    }

    /// Erases the input, the results, the signals and the history of the saga `id`, like
    /// `greenroom sagas erase`. Returns `false` if it does not exist or has not finished.
    ///
    /// Its ID and its outcome stay for the rest of the retention. A start with that ID starts
    /// nothing, whatever its input. Reading the result of a completed saga then fails with
    /// [`SagaError::Result`], and an aborted one has no reason.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be erased.
    pub async fn erase_data(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.shared.control(&id.into(), Action::Erase).await
    }

    /// Returns all records that steps have [written](super::StepContext::persist_with_step) to
    /// `keyspace`, with their indices. Each bucket has its own records, so a step does not
    /// reliably replace the record of another saga, and an index can occur more than once.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn records(&self, keyspace: u8) -> Result<Vec<(u64, Vec<u8>)>, SagaError> {
        let read = |bucket| self.shared.records(bucket, keyspace);
        let mut records = try_join_all((0..BUCKETS).map(read)).await?.concat();
        records.sort_unstable();
        Ok(records)
    }

    /// Sets for how long the calls of this handle and its clones are retried while the saga's node
    /// does not answer. It does not limit the wait for a result. Default: 30 s.
    pub fn set_timeout(&self, timeout: Duration) {
        *self.shared.timeout.lock() = timeout;
    }

    /// Changes the admission control of this handle and its clones. Calls that are queued or
    /// running continue. With several databases, `config` applies to each.
    ///
    /// See `docs/entities/sagas.md#overload`.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if `config` is invalid.
    pub fn set_admission(&self, config: &AdmissionConfig) -> Result<(), ConfigError> {
        let mut admissions = self.shared.admissions.iter();
        admissions.try_for_each(|admission| admission.configure(config))
    }

    /// Returns the state of the admission control, summed over the databases.
    ///
    /// See `docs/entities/sagas.md#overload`.
    #[must_use]
    pub fn admission(&self) -> AdmissionInfo {
        let infos = || {
            self.shared
                .admissions
                .iter()
                .map(|admission| admission.info())
        };
        AdmissionInfo {
            limit: infos().map(|info| info.limit).sum(),
            queued: infos().map(|info| info.queued).sum(),
            refused: infos().map(|info| info.refused).sum(),
        }
    }

    /// Describes the sagas that this node runs.
    pub(crate) fn info(&self) -> Option<SagasInfo> {
        let admission = self.admission();
        let info = self.shared.client.local_info()?;
        Some(SagasInfo { admission, ..info })
    }

    fn cast<J, R>(&self) -> Sagas<J, R> {
        Sagas {
            shared: Arc::clone(&self.shared),
            version: self.version,
            migrate_result: Arc::clone(&self.migrate_result),
            types: PhantomData,
        }
    }

    fn encode<T>(&self, what: &str, value: &T) -> Result<Bytes, CodecError>
    where
        T: Serialize + DeserializeOwned,
    {
        let record = codec::encode(self.version, value).map_err(|error| error.in_record(what))?;
        check_size(what, record.len(), self.shared.client.max_value_size())?;
        Ok(record.into())
    }
}

/// Starts [`Sagas`] without a `Cluster`, and exposes them to tools.
pub trait SagasExt<I, O>: Sized {
    /// Starts this node's part of the sagas `name`, which are kept in the store of `runtime`. They
    /// run on the nodes that have called this. Unfinished sagas resume in the background.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Spawn`] if `name` is in use, a limit is zero or the system is
    /// shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, this node does not run the sagas.
    fn open(
        runtime: &EntityRuntime,
        name: &str,
        definition: SagaDefinition<I, O>,
    ) -> impl Future<Output = Result<Self, SagaError>> + Send
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns a handle to the sagas `name`, without running any on this node.
    #[must_use]
    fn client(runtime: &EntityRuntime, name: &str) -> Self
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns a handle to the same sagas without their types, for administration.
    #[must_use]
    fn erase(&self) -> AnySagas;

    /// Returns the name of the [sharded](greenroom_protocols::sharding) entity type that runs
    /// these sagas.
    #[must_use]
    fn entity_type(&self) -> &str;
}

#[doc(hidden)]
impl<I, O> SagasExt<I, O> for Sagas<I, O> {
    async fn open(
        runtime: &EntityRuntime,
        name: &str,
        definition: SagaDefinition<I, O>,
    ) -> Result<Self, SagaError>
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let definitions = definition.inner.into_all_versions();
        let current = Arc::clone(&definitions[0]);
        let sagas = Self {
            version: current.version,
            migrate_result: Arc::new(move |record| current.migrate_saga_result(record)),
            ..Self::client(runtime, name)
        };

        let starter = Arc::clone(&sagas.shared);
        let start = Box::new(move |id, action| Shared::start(Arc::clone(&starter), id, action));
        SagaHost::start(runtime, name, definitions, start).await?;
        Ok(sagas)
    }

    fn client(runtime: &EntityRuntime, name: &str) -> Self
    where
        I: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let client = SagaClient::new(runtime, name);
        let admissions = (0..client.partitions())
            .map(|_| Admission::new(&client))
            .collect();
        Self {
            shared: Arc::new(Shared {
                client,
                admissions,
                timeout: Mutex::new(DEFAULT_TIMEOUT),
            }),
            version: 1,
            migrate_result: Arc::new(|record| {
                migrate_value(record, 1, &|stored| stored.unsupported())
            }),
            types: PhantomData,
        }
    }

    fn erase(&self) -> AnySagas {
        self.cast()
    }

    fn entity_type(&self) -> &str {
        self.shared.client.entity_type()
    }
}

fn is_transient(error: &SagaError) -> bool {
    matches!(error, SagaError::Unavailable(_))
        && !Deadline::current().is_some_and(Deadline::is_expired)
}

type IndexedRecord = (u64, Vec<u8>);

impl Shared {
    async fn admit(&self, id: &str) -> Result<Slot, SagaError> {
        self.admissions[self.client.partition_of(id)]
            .admit(bucket_of(id))
            .await
    }

    fn start(
        self: Arc<Self>,
        id: String,
        action: Action,
    ) -> BoxFuture<'static, Result<(), SagaError>> {
        Box::pin(async move {
            let slot = self.admit(&id).await?;
            let start = self.call(&id, action);
            Slot::hold(&mut Some(slot), start).await.map(drop)
        })
    }

    /// Sends `signal`. If it has overtaken the start from an entity, this delivers that first.
    fn signal<'a>(&'a self, id: &'a str, signal: Action) -> BoxFuture<'a, Result<(), SagaError>> {
        Box::pin(async move {
            match self.call(id, signal.clone()).await {
                Err(SagaError::NotFound(_)) => {}
                answer => return answer.map(drop),
            }

            let retry = Retry::fixed(RETRY_DELAY, self.client.system()).limit(*self.timeout.lock());
            let find_start = || self.client.undelivered_start(id);
            if let Some(start) = retry.run(find_start, is_transient).await? {
                match self.call(id, start).await {
                    Ok(_) | Err(SagaError::DuplicateId) => {}
                    Err(error) => return Err(error),
                }
            }

            // The start may also have arrived just before the search.
            self.call(id, signal).await.map(drop)
        })
    }

    fn run<'a>(
        self: &'a Arc<Self>,
        id: &'a str,
        input: Bytes,
    ) -> BoxFuture<'a, Result<SagaResult, SagaError>> {
        Box::pin(async move {
            check_id(id)?;
            let mut running = Running {
                slot: Some(self.admit(id).await?),
                id,
                shared: self,
            };

            let run = async {
                let bucket = bucket_of(id);

                // One request suffices unless the saga is slow or its bucket is unavailable.
                let run = Action::Run(input.clone());
                match self.client.ask(bucket, id, run, ATTEMPT_TIMEOUT).await {
                    Err(SagaError::Unavailable(_)) => {}
                    answer => return answer,
                }

                // The request above counts as an attempt, because it may have started the saga.
                let mut attempts = 1;
                let start = Action::Start(input);
                self.repeat(bucket, id, start, &mut attempts).await?;
                self.wait(id, Action::Settled).await
            };

            match Slot::hold(&mut running.slot, run).await? {
                Answer::Finished(result) => Ok(result),
                _ => self.result(id).await,
            }
        })
    }

    fn result<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<SagaResult, SagaError>> {
        Box::pin(async move {
            match self.wait(id, Action::Result).await? {
                Answer::Finished(result) => Ok(result),
                _ => Err(SagaError::NotFound(id.to_owned())),
            }
        })
    }

    /// Sends an `action` that is answered only when the saga has come far enough.
    async fn wait(&self, id: &str, action: Action) -> Result<Answer, SagaError> {
        check_id(id)?;

        let mut timeouts = Retry::new(WAIT_TIMEOUTS, self.client.system());
        let mut retry = Retry::fixed(RETRY_DELAY, self.client.system());

        loop {
            let timeout = timeouts.next_delay();
            let ask = self.client.ask(bucket_of(id), id, action.clone(), timeout);
            match ask.await {
                Err(error) if is_transient(&error) => retry.wait().await,
                answer => return answer,
            }

            // Distinguishes a slow saga from an unavailable bucket.
            self.call(id, Action::Status).await?;
        }
    }

    fn control<'a>(
        &'a self,
        id: &'a str,
        action: Action,
    ) -> BoxFuture<'a, Result<bool, SagaError>> {
        Box::pin(async move {
            check_id(id)?;

            let mut attempts = 0;
            let answer = self
                .repeat(bucket_of(id), id, action.clone(), &mut attempts)
                .await?;

            Ok(match (action, answer) {
                // The saga was finishing when the request arrived.
                (Action::Erase, Answer::Finished(_)) => self.control(id, Action::Erase).await?,
                (_, answer) if attempts == 1 => matches!(answer, Answer::Done),
                // The saga may have finished because of an attempt whose answer was lost.
                (Action::ForceFinish(outcome), Answer::Finished(result)) => {
                    outcome == outcome_of(&result)
                }
                (Action::Cancel, Answer::Finished(result)) => result == Err(Aborted::Cancelled),
                (Action::ClearDoubt, Answer::Finished(_)) => true,
                (_, answer) => matches!(answer, Answer::Done),
            })
        })
    }

    fn call<'a>(&'a self, id: &'a str, action: Action) -> BoxFuture<'a, Result<Answer, SagaError>> {
        Box::pin(async move {
            check_id(id)?;
            self.repeat(bucket_of(id), id, action, &mut 0).await
        })
    }

    /// Repeats `action` until the bucket answers. `attempts` counts how often it has been sent.
    async fn repeat(
        &self,
        bucket: u8,
        id: &str,
        action: Action,
        attempts: &mut u32,
    ) -> Result<Answer, SagaError> {
        let attempt = || {
            *attempts = attempts.saturating_add(1);
            let is_repeat = *attempts > 1;
            let answer = self.client.ask(bucket, id, action.clone(), ATTEMPT_TIMEOUT);

            answer.map(move |answer| match answer {
                // The caller must not be told that an earlier attempt had no effect.
                Err(error @ SagaError::Overloaded { .. }) if is_repeat => {
                    Err(SagaError::Unavailable(error.to_string()))
                }
                answer => answer,
            })
        };

        let retry = Retry::fixed(RETRY_DELAY, self.client.system()).limit(*self.timeout.lock());
        retry.run(attempt, is_transient).await
    }

    fn list<'a>(
        &'a self,
        action: Action,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<ActiveSaga>, SagaError>> {
        Box::pin(async move {
            let action = &action;
            let list = |bucket| async move {
                let mut sagas = Vec::<ActiveSaga>::new();
                while sagas.len() < limit {
                    let after = sagas.last().map_or(after, |saga| &saga.id);
                    let answer = self.repeat(bucket, after, action.clone(), &mut 0).await?;
                    match answer {
                        Answer::Sagas(page) if !page.is_empty() => sagas.extend(page),
                        _ => break,
                    }
                }
                Ok::<_, SagaError>(sagas)
            };

            let mut sagas = try_join_all((0..BUCKETS).map(list)).await?.concat();
            sagas.sort_unstable_by(|a, b| a.id.cmp(&b.id));
            sagas.truncate(limit);
            Ok(sagas)
        })
    }

    fn records(
        &self,
        bucket: u8,
        keyspace: u8,
    ) -> BoxFuture<'_, Result<Vec<IndexedRecord>, SagaError>> {
        Box::pin(async move {
            let mut records = Vec::new();
            let mut next = Some(0);

            while let Some(first) = next.take() {
                let read = Action::Records(keyspace, first);
                if let Answer::Records(page) = self.repeat(bucket, "", read, &mut 0).await? {
                    next = page.last().and_then(|(index, _)| index.checked_add(1));
                    records.extend(page.into_iter().map(|(index, value)| (index, value.into())));
                }
            }
            Ok(records)
        })
    }
}

/// The slot of a call to [`Sagas::run`]. The saga outlives a cancelled call, so the slot must too.
/// Otherwise, callers that time out would lift the limit when it is needed most.
struct Running<'a> {
    slot: Option<Slot>,
    id: &'a str,
    shared: &'a Arc<Shared>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let is_in_runtime = || tokio::runtime::Handle::try_current().is_ok();
        let Some(slot) = self.slot.take().filter(|_| is_in_runtime()) else {
            return;
        };

        let shared = Arc::clone(self.shared);
        let id = self.id.to_owned();
        let system = self.shared.client.system();
        system.spawn_task(deadline::none(async move {
            drop(timeout_at(slot.expires_at(), shared.wait(&id, Action::Settled)).await);
            drop(slot);
        }));
    }
}

impl Statistics for AnySagas {
    // The timers and writes of sagas are those of an entity type, and need the same alerts.
    const KIND: &'static str = "entities";

    async fn samples(&self) -> Option<Vec<Sample>> {
        self.shared.client.local_samples()
    }
}

impl<I, O> Clone for Sagas<I, O> {
    fn clone(&self) -> Self {
        self.cast()
    }
}

impl<I, O> fmt::Debug for Sagas<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sagas").field(&self.entity_type()).finish()
    }
}
