//! [`Sagas`]: the handle to sagas that are spread over the nodes of a cluster.
//!
//! # Design
//!
//! Sagas belong to partitions instead of nodes. A node's own journal, adopted by a survivor, could
//! not deduplicate an ID that a client retries on another node, and every node name that was ever
//! used would leave a journal and an executor in the receivers' idempotency tables.
//!
//! The shard lease selects the node that runs a partition, but the store issues the fencing token.
//! A new token also rejects the delayed writes of an earlier orchestrator under the same lease, and
//! stays valid if the shard map and the store are restored independently.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select, try_join_all};
use greenroom::Entities;
use greenroom::codec::CodecError;
use greenroom::prelude::*;
use greenroom_protocols_core::saga::SagaOutcome;
use greenroom_protocols_core::sharding::shard_of;
use greenroom_resilience::deadline::Deadline;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout, timeout_at};

use super::admission::{Admission, AdmissionConfig, AdmissionInfo, InvalidAdmissionConfig, Slot};
use super::any_definition::AnyDefinition;
use super::definition::SagaDefinition;
use super::history::HistoryEvent;
use super::input::SagaInput;
use super::orchestrator_actor::{ActiveSaga, OutcomeCounts, SagaState};
use super::orchestrator_handle::SagaError;
use super::partition::{Partition, PartitionMsg, Response, journal_name};
use super::store::SagaStore;
use crate::host::Retry;
use crate::sharding::Sharding;

/// The number of partitions. It is part of the stored format. Each one batches its own writes and
/// has an entry in every receiver's idempotency table, so more of them cost more.
const PARTITIONS: u32 = 16;

/// The most bytes in the ID of a saga. A partition lists its unfinished ones in one remote message.
const MAX_ID_SIZE: usize = 1_024;

/// The most bytes in the encoded input of a saga, which must fit in a remote message.
const MAX_INPUT_SIZE: usize = 1 << 20;

/// The minimum time between two checks that the partitions of a node are running.
const WAKE_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum time between those checks, which also keep the partitions from being passivated.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The time after which a request is repeated, because its partition may have moved.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long a request is retried. It outlasts an election and the expiry of a lease.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the shard in which `partition` runs and is stored.
fn shard_of_partition(partition: u32, shard_count: u32) -> u32 {
    shard_of(&partition.to_string(), shard_count)
}

/// Returns the shard in which the saga `id` runs and is stored.
pub(crate) fn shard_of_saga(id: &str, shard_count: u32) -> u32 {
    shard_of_partition(shard_of(id, PARTITIONS), shard_count)
}

/// A handle to the sagas of one [`SagaDefinition`] in a whole cluster. Cheap to clone.
///
/// Each saga runs on one node at a time, and on another one if that fails or leaves. All methods
/// work on any node. The [module](super#sagas-in-a-cluster) lists the guarantees.
///
/// ```no_run
/// use greenroom::saga::{SagaDefinition, SagaOutcome, SagaStore, Sagas};
/// # use greenroom::{replicated_log::ReplicatedLog, saga::SagaStoreState};
/// # async fn demo(
/// #     system: &greenroom::System,
/// #     sharding: &greenroom::sharding::Sharding,
/// #     log: &ReplicatedLog<SagaStoreState>,
/// #     trip: SagaDefinition<u32>,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
///
/// let trips = Sagas::open(system, "trips", trip, sharding, &SagaStore::replicated(log)).await?;
/// assert_eq!(trips.run("trip-1", 3).await?, SagaOutcome::Completed);
/// # Ok(()) }
/// ```
pub struct Sagas<I> {
    shared: Arc<Shared>,
    input: PhantomData<fn(I)>,
}

/// A handle to [`Sagas`] of any input type. It can do everything except start a saga.
pub type AnySagas = Sagas<Infallible>;

struct Shared {
    name: String,
    version: u32,
    sharding: Sharding,
    partitions: Entities<u32, PartitionMsg>,
    /// The number of the database and the store of each partition.
    stores: Vec<(usize, SagaStore)>,
    counts: Arc<OutcomeCounts>,
    /// By database, because calls that wait for one would take the slots of the others.
    admissions: BTreeMap<usize, Arc<Admission>>,
    activator: OnceLock<ActorRef<ActivatorMsg>>,
    /// Notified by a partition that is not running its sagas.
    needs_wake: Arc<Notify>,
}

impl Shared {
    /// The future is boxed so that its code is compiled in this crate, and not in each caller's.
    fn open<'a>(
        system: &'a System,
        name: &'a str,
        definitions: Vec<Arc<AnyDefinition>>,
        sharding: &'a Sharding,
        store: &'a SagaStore,
    ) -> BoxFuture<'a, Result<Arc<Self>, SagaError>> {
        Box::pin(async move {
            let version = definitions[0].version;
            let counts = Arc::<OutcomeCounts>::default();
            let needs_wake = Arc::<Notify>::default();
            let locate = |partition| {
                let shard = shard_of_partition(partition, sharding.shard_count());
                let located = store.0.for_shard(shard);
                located.map_or_else(
                    || (0, store.clone()),
                    |(database, it)| (database, SagaStore(it)),
                )
            };
            let stores: Vec<_> = (0..PARTITIONS).map(locate).collect();
            let factory = {
                let needs_wake = Arc::clone(&needs_wake);
                let (name, stores, counts) = (name.to_owned(), stores.clone(), Arc::clone(&counts));
                move |partition: &u32, lease| {
                    let (journal, counts) = (journal_name(&name, *partition), Arc::clone(&counts));
                    let (_, store) = stores[(partition % PARTITIONS) as usize].clone();
                    let needs_wake = Arc::clone(&needs_wake);
                    Partition::new(
                        journal,
                        definitions.clone(),
                        store,
                        counts,
                        lease,
                        needs_wake,
                    )
                }
            };
            let entity_type = format!("greenroom.sagas.{name}");
            let shared = Arc::new(Self {
                name: name.to_owned(),
                version,
                sharding: sharding.clone(),
                partitions: sharding.entities(&entity_type, factory).await?,
                admissions: stores.iter().map(|it| (it.0, Admission::new())).collect(),
                stores,
                counts,
                activator: OnceLock::new(),
                needs_wake,
            });
            let activated = Arc::clone(&shared);
            let activator = move || Activator(Arc::clone(&activated));
            let activator = system.spawn(entity_type + "-activator", activator).await?;
            shared.activator.get_or_init(|| activator);
            Ok(shared)
        })
    }
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Sagas<I> {
    /// Starts this node's part of the sagas `name`, which are kept in `store`. They run on the
    /// nodes that have called this. Unfinished sagas resume in the background.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Spawn`] if `name` is in use or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, some of the supporting actors may keep running.
    pub async fn open(
        system: &System,
        name: &str,
        definition: SagaDefinition<I>,
        sharding: &Sharding,
        store: &SagaStore,
    ) -> Result<Self, SagaError> {
        let definitions = definition.into_all_versions();
        let shared = Shared::open(system, name, definitions, sharding, store).await?;
        Ok(Self {
            shared,
            input: PhantomData,
        })
    }

    /// Starts the saga `id` with `input`, unless it exists, and waits until that is durable. From
    /// then on, the saga finishes even if this node fails.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Overloaded`] if the call is [not admitted](super#overload),
    /// [`SagaError::DuplicateId`] if `id` was used with a different input, and
    /// [`SagaError::Input`] if `id` exceeds 1 KiB, `input` exceeds 1 MiB or the saga's node cannot
    /// decode `input`. Otherwise, it fails like [`cancel`](Self::cancel), and can be repeated.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be started.
    pub async fn start(&self, id: impl Into<String>, input: I) -> Result<(), SagaError> {
        let id = id.into();
        let record = self.encode(&id, &input)?;
        let slot = self.shared.admission(&id).admit().await?;
        Slot::hold(&mut Some(slot), self.submit(&id, &record)).await
    }

    fn encode(&self, id: &str, input: &I) -> Result<Bytes, SagaError> {
        let record = Bytes::from(SagaInput::encode(id, self.shared.version, input)?.0);
        for (part, size, limit) in [
            ("ID", id.len(), MAX_ID_SIZE),
            ("input", record.len(), MAX_INPUT_SIZE),
        ] {
            if size > limit {
                return Err(SagaError::Input(CodecError::new(format!(
                    "the {part} of a saga takes {size} bytes, but the limit is {limit}; store the \
                     data elsewhere and pass a reference"
                ))));
            }
        }
        Ok(record)
    }

    async fn submit(&self, id: &str, record: &Bytes) -> Result<(), SagaError> {
        let start = |id, reply| PartitionMsg::Start(id, record.clone(), reply);
        let partition = shard_of(id, PARTITIONS);
        self.follow(partition, || self.call_saga(id, &start)).await
    }

    /// [Starts](Self::start) the saga `id` and waits for its [outcome](Self::outcome). Repeating
    /// the call on any node waits for the same saga, for as long as that is
    /// [retained](super#retention).
    ///
    /// The saga counts toward this node's [limit](super#overload) while it runs. For one that
    /// mostly waits, for example for a person, call `start` and then `outcome`.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start), or [`SagaError::NotRetained`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a saga that has started keeps running.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<SagaOutcome, SagaError> {
        let id = id.into();
        let record = self.encode(&id, &input)?;
        let mut running = Running {
            slot: Some(self.shared.admission(&id).admit().await?),
            id: &id,
            shared: &self.shared,
        };
        let run = async {
            let partition = shard_of(&id, PARTITIONS);
            let run = |reply| PartitionMsg::Run(id.clone(), record.clone(), reply);
            // One request suffices unless the saga is slow or its partition is unavailable.
            match self.follow(partition, || self.ask(partition, &run)).await {
                Err(SagaError::Unavailable(_)) => self.submit(&id, &record).await?,
                outcome => return outcome,
            }
            self.outcome(&id).await
        };
        let outcome = Slot::hold(&mut running.slot, run).await?;
        outcome.ok_or_else(|| SagaError::NotRetained(id.clone()))
    }
}

impl<I> Sagas<I> {
    /// Changes the [admission control](super#overload) of these sagas on this node. Calls that are
    /// queued or running continue. With several databases, `config` applies to the sagas in each.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if `config` is invalid.
    pub fn set_admission(&self, config: &AdmissionConfig) -> Result<(), InvalidAdmissionConfig> {
        let mut admissions = self.shared.admissions.values();
        admissions.try_for_each(|it| it.configure(config))
    }

    /// Returns the state of the [admission control](super#overload) on this node, summed over the
    /// databases.
    #[must_use]
    pub fn admission(&self) -> AdmissionInfo {
        let infos = || self.shared.admissions.values().map(|it| it.info());
        AdmissionInfo {
            limit: infos().map(|it| it.limit).sum(),
            queued: infos().map(|it| it.queued).sum(),
            refused: infos().map(|it| it.refused).sum(),
        }
    }

    /// Waits until the saga `id` has finished. Returns `None` if there is no such saga.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn outcome(&self, id: impl Into<String>) -> Result<Option<SagaOutcome>, SagaError> {
        let (id, mut retry) = (id.into(), Retry::fixed(RETRY_DELAY));
        loop {
            let partition = shard_of(&id, PARTITIONS);
            let wait = |reply| PartitionMsg::Outcome(id.clone(), reply);
            match self.follow(partition, || self.ask(partition, &wait)).await {
                Err(SagaError::Unavailable(_)) => retry.wait().await,
                result => return result,
            }
            // Distinguishes a slow saga from an unavailable partition.
            self.status(&id).await?;
        }
    }

    /// Returns the state of the saga `id`, or `None` if there is no such saga.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Unavailable`] if no node has answered for 30 s or the caller's
    /// [`Deadline`] has passed, and [`SagaError::Stopped`] if this node has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn status(&self, id: impl Into<String>) -> Result<Option<SagaState>, SagaError> {
        self.call_saga(&id.into(), PartitionMsg::Status).await
    }

    /// Returns the history of the saga `id`, or `None` if there is no such saga, its node lacks
    /// its definition, or the history is no longer [retained](super#retention).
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
        self.call_saga(&id.into(), PartitionMsg::History).await
    }

    /// Returns the unfinished sagas of all nodes, ordered by ID.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn in_flight(&self) -> Result<Vec<ActiveSaga>, SagaError> {
        self.in_flight_in(0..PARTITIONS).await
    }

    /// Requests compensation of the saga `id`, unless its outcome is already decided, and waits
    /// until the request is durable. Returns `false` if the saga is not running.
    ///
    /// # Errors
    ///
    /// Same as [`status`](Self::status), or [`SagaError::Suspended`] if the saga's node cannot
    /// resume it.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be cancelled.
    pub async fn cancel(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.call_saga(&id.into(), PartitionMsg::Cancel).await
    }

    /// Retries the compensations of the saga `id` that have exhausted their retries. Returns
    /// `false` if the saga is not running.
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the compensations may or may not be retried.
    pub async fn resume(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.call_saga(&id.into(), PartitionMsg::Resume).await
    }

    /// Finishes the saga `id` with `outcome`, like
    /// [`Orchestrator::force_finish`](super::Orchestrator::force_finish).
    ///
    /// # Errors
    ///
    /// Same as [`cancel`](Self::cancel).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the saga may or may not be finished.
    pub async fn force_finish(
        &self,
        id: impl Into<String>,
        outcome: SagaOutcome,
    ) -> Result<bool, SagaError> {
        let finish = |id, reply| PartitionMsg::ForceFinish(id, outcome, reply);
        self.call_saga(&id.into(), finish).await
    }

    /// Returns the records that steps have [written](super::StepContext::persist_with_step) to
    /// `keyspace`, with their indices. Each partition has its own journal, so a step does not
    /// reliably replace the record of another saga, and an index can occur more than once.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Journal`] if the store cannot be read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn records(&self, keyspace: u8) -> Result<Vec<(u64, Vec<u8>)>, SagaError> {
        let Shared { name, stores, .. } = &*self.shared;
        let read = |partition| async move {
            let (_, store) = &stores[partition as usize];
            let journal = journal_name(name, partition);
            store.0.read_all(&journal, keyspace).await
        };
        let mut records = try_join_all((0..PARTITIONS).map(read)).await?.concat();
        records.sort_unstable();
        Ok(records)
    }

    /// Returns a handle to the same sagas without their input type, for administration.
    #[must_use]
    pub fn erase(&self) -> AnySagas {
        Sagas {
            shared: Arc::clone(&self.shared),
            input: PhantomData,
        }
    }

    /// Returns the name of the [sharded](crate::sharding) entity type that runs these sagas.
    #[must_use]
    pub fn entity_type(&self) -> &str {
        self.shared.partitions.name()
    }

    /// Returns the unfinished sagas of this node.
    pub(crate) async fn in_flight_locally(&self) -> Result<Vec<ActiveSaga>, SagaError> {
        let local: Vec<_> = self.shared.local_partitions().collect();
        self.in_flight_in(local).await
    }

    pub(crate) fn outcome_counts(&self) -> &OutcomeCounts {
        &self.shared.counts
    }

    async fn in_flight_in(
        &self,
        partitions: impl IntoIterator<Item = u32>,
    ) -> Result<Vec<ActiveSaga>, SagaError> {
        let mut calls = Vec::new();
        for partition in partitions {
            calls.push(self.call(partition, PartitionMsg::InFlight));
        }
        let mut sagas = try_join_all(calls).await?.concat();
        sagas.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        Ok(sagas)
    }

    /// Runs the idempotent `request`, and starts it again whenever `partition` moves. A request
    /// that was lost with its node would otherwise be repeated only after its timeout.
    async fn follow<F: Future>(&self, partition: u32, request: impl Fn() -> F) -> F::Output {
        loop {
            let moved = self
                .shared
                .sharding
                .reassigned(self.shared.partitions.name(), &partition);
            if let Either::Left((output, _)) = select(pin!(request()), pin!(moved)).await {
                return output;
            }
        }
    }

    async fn call_saga<T: Send + 'static>(
        &self,
        id: &str,
        request: impl Fn(String, Response<T>) -> PartitionMsg,
    ) -> Result<T, SagaError> {
        let request = |reply| request(id.to_owned(), reply);
        self.call(shard_of(id, PARTITIONS), request).await
    }

    /// Repeats `request` until the partition answers.
    async fn call<T: Send + 'static>(
        &self,
        partition: u32,
        request: impl Fn(Response<T>) -> PartitionMsg,
    ) -> Result<T, SagaError> {
        let is_transient = |error: &SagaError| {
            matches!(error, SagaError::Unavailable(_))
                && !Deadline::current().is_some_and(Deadline::is_expired)
        };
        let retry = Retry::fixed(RETRY_DELAY).limit(UNAVAILABLE_TIMEOUT);
        let attempt = || self.ask(partition, &request);
        retry.run(attempt, is_transient).await
    }

    async fn ask<T: Send + 'static>(
        &self,
        partition: u32,
        request: impl FnOnce(Response<T>) -> PartitionMsg,
    ) -> Result<T, SagaError> {
        let actor = self.shared.partitions.get(&partition);
        let actor = actor.map_err(|_| SagaError::Stopped)?;
        match actor.ask(request).timeout(ATTEMPT_TIMEOUT).await {
            Ok(response) => Ok(response?),
            Err(_) if Deadline::current().is_some_and(Deadline::is_expired) => {
                Err(SagaError::Unavailable(format!(
                    "the caller's deadline passed before partition {partition} of {:?} answered",
                    self.shared.name
                )))
            }
            Err(error) => Err(SagaError::Unavailable(format!(
                "partition {partition} of {:?} did not answer ({error}); check that the cluster \
                 has a quorum and that a node has started these sagas",
                self.shared.name
            ))),
        }
    }
}

impl Shared {
    fn admission(&self, id: &str) -> &Arc<Admission> {
        let (database, _) = &self.stores[shard_of(id, PARTITIONS) as usize];
        &self.admissions[database]
    }

    fn local_partitions(&self) -> impl Iterator<Item = u32> {
        (0..PARTITIONS)
            .filter(|partition| self.sharding.is_local(self.partitions.name(), partition))
    }

    /// Wakes this node's partitions whenever shards move or one of them is not running.
    async fn wake_partitions(self: Arc<Self>) -> Infallible {
        loop {
            let (moved, delay) = (self.sharding.routes_changed(), sleep(WAKE_INTERVAL));
            for partition in self.local_partitions() {
                let partition = self.partitions.get(&partition);
                if !partition.is_ok_and(|it| it.try_tell(PartitionMsg::Wake).is_ok()) {
                    self.needs_wake.notify_one();
                }
            }
            // A partition that has just stopped must be gone before it can be started again.
            let needs_wake = self.needs_wake.notified().then(|()| sleep(WAKE_INTERVAL));
            _ = timeout(KEEP_ALIVE_INTERVAL, select(pin!(moved), pin!(needs_wake))).await;
            delay.await;
        }
    }
}

/// The slot of a call to [`Sagas::run`]. The saga outlives a cancelled call, so the slot must too.
/// Otherwise, callers that time out would lift the limit when it is needed most.
struct Running<'a> {
    slot: Option<Slot>,
    id: &'a str,
    shared: &'a Shared,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let (Some(slot), Some(activator)) = (self.slot.take(), self.shared.activator.get()) {
            // If this fails, the slot is released early.
            drop(activator.try_tell(ActivatorMsg::Hold(self.id.to_owned(), slot)));
        }
    }
}

/// Keeps this node's partitions active, so that their sagas resume without any request.
struct Activator(Arc<Shared>);

enum ActivatorMsg {
    /// The task that wakes the partitions has panicked.
    Failed(Failure),
    /// Holds the slot until the saga with this ID has finished.
    Hold(String, Slot),
}

impl Actor for Activator {
    type Msg = ActivatorMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let wake = Arc::clone(&self.0).wake_partitions();
        ctx.pipe_to_self(wake, |Err(failure)| ActivatorMsg::Failed(failure))?;
        Ok(())
    }

    async fn handle(&mut self, message: ActivatorMsg, ctx: &mut Context<Self>) -> ActorResult {
        let (id, slot) = match message {
            ActivatorMsg::Failed(failure) => return Err(failure),
            ActivatorMsg::Hold(id, slot) => (id, slot),
        };
        let sagas = AnySagas {
            shared: Arc::clone(&self.0),
            input: PhantomData,
        };
        drop(ctx.spawn_task(async move {
            let outcome = timeout_at(slot.expires_at(), sagas.outcome(id)).await;
            if matches!(outcome, Ok(Ok(Some(_))) | Err(_)) {
                slot.record();
            }
        }));
        Ok(())
    }
}

impl<I> Clone for Sagas<I> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            input: PhantomData,
        }
    }
}

impl<I> fmt::Debug for Sagas<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sagas").field(&self.shared.name).finish()
    }
}
