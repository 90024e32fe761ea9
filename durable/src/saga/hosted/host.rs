//! [`SagaHost`]: the buckets of one name on one node, and the way of requests to their tasks.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::codec::CodecError;
use greenroom::{Actor, ActorResult, Context, Failure, SpawnError, StopReason};
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use tokio::sync::{mpsc, watch};
use tracing::{Instrument, Span};

use super::client::SagaClient;
use super::events::Gate;
use super::reports::{Reporter, Statistics};
use super::store::BucketStore;
use super::stored::Keys;
use super::wire::{Action, Order};
use super::worker::BucketWorker;
use crate::config::DurableConfig;
use crate::handle::{OwnedShard, SharedEngine};
use crate::runtime::EntityRuntime;
use crate::runtime::registered::RegisteredType;
use crate::saga::{AnyDefinition, SagaError};
use crate::sagas::{BUCKETS, SagaRecipient, bucket_of, key_of};
use crate::shard::queue::INBOX_SENDER;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{Body, ParkCause, Position, StoredSignal};
use crate::wire::{Messages, Receipt, Refusal, not_owned};
use crate::workers::task_gate::{Gated, TaskGate};
use crate::workers::waiting::RETRY_DELAYS;

/// The most requests between the actor of a bucket and its task. Further ones wait in the
/// mailbox.
const QUEUE_LEN: usize = 256;

/// The time after which the timer of a saga or a stored signal is delivered again.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

const TAKEN_ID: &str = "another start has used the ID of this saga; give it a new one with \
    `greenroom parked retry-as`, or discard it";

type StartFuture = BoxFuture<'static, Result<(), SagaError>>;
type StartFn = dyn Fn(String, Action) -> StartFuture + Send + Sync;

pub(in crate::saga) struct SagaHost {
    name: Arc<str>,
    engine: Arc<SharedEngine>,
    /// The definition that new sagas use, followed by its previous versions.
    definitions: Vec<Arc<AnyDefinition>>,
    pub(super) statistics: Arc<Statistics>,
    client: SagaClient,
    /// Starts a saga for an entity.
    start: Box<StartFn>,
    queues: Vec<mpsc::Sender<Order>>,
    gates: [watch::Sender<Gate>; BUCKETS as usize],
}

impl SagaHost {
    /// Runs the sagas `name` on this node. `start` is called for those that entities start.
    ///
    /// The future is boxed so that its code is compiled in this crate, and not in each caller's.
    pub(in crate::saga) fn start<'a>(
        runtime: &'a EntityRuntime,
        name: &'a str,
        definitions: Vec<Arc<AnyDefinition>>,
        start: Box<StartFn>,
    ) -> BoxFuture<'a, Result<(), SpawnError>> {
        Box::pin(async move {
            if let Err(problem) = validate(&definitions) {
                let text = format!("cannot start the sagas {name:?}: {problem}");
                return Err(SpawnError::Failed(Failure::message(text)));
            }

            let client = SagaClient::new(runtime, name);
            let config = DurableConfig::default()
                .max_backlog(definitions[0].config.max_due_timers)
                // An outcome fails only while no node hosts its entity, which parks it if need be.
                .max_attempts(u32::MAX);
            let engine = SharedEngine::new(runtime.node(), client.entity_type(), config, &[]);
            let capabilities = definitions
                .iter()
                .map(|definition| definition.capability())
                .collect();
            let registered = RegisteredType::new(&engine, capabilities, None);

            let channels = (0..BUCKETS).map(|_| mpsc::channel(QUEUE_LEN));
            let (queues, receivers): (Vec<_>, Vec<_>) = channels.unzip();
            let sagas = Arc::new(Self {
                name: name.into(),
                engine,
                definitions,
                statistics: Arc::default(),
                client,
                start,
                queues,
                gates: Default::default(),
            });

            let hosted = Arc::clone(&sagas);
            let actor = move |key: &str| BucketActor {
                sagas: Arc::clone(&hosted),
                bucket: (0..BUCKETS).find(|bucket| key_of(*bucket) == key),
                shard: None,
            };
            let entities = runtime.host(registered, actor).await?;
            runtime.router().add_sagas(name, Arc::<Self>::clone(&sagas));

            let gate = TaskGate::new(&sagas.engine, Arc::<Self>::clone(&sagas));
            runtime.spawn_worker(&entities, gate.run().boxed());

            for (bucket, orders) in (0..).zip(receivers) {
                let task = Arc::clone(&sagas).run_bucket(bucket, orders);
                runtime.spawn_worker(&entities, task.boxed());
            }
            Ok(())
        })
    }

    fn shard_of(&self, bucket: u8) -> u32 {
        self.engine.node.sharding.shard_of(key_of(bucket))
    }

    /// Runs `bucket` whenever this node has the lease on its shard.
    async fn run_bucket(self: Arc<Self>, bucket: u8, mut orders: mpsc::Receiver<Order>) -> ! {
        let number = self.shard_of(bucket);
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);

        loop {
            let leased = self.engine.wait_for_shard(number);
            let shard = refuse_during(&mut orders, &not_owned(), leased).await;

            match BucketStore::open(&self.name, &self.definitions, Keys { bucket }, shard).await {
                Ok((store, machine)) => {
                    retry.reset();
                    let reporter = Reporter {
                        name: Arc::clone(&self.name),
                        bucket,
                        engine: Arc::clone(&self.engine),
                        statistics: Arc::clone(&self.statistics),
                    };

                    // It ends when the shard is lost, and its callers then ask the next owner.
                    let worker = BucketWorker::new(machine, store, reporter);
                    let gate = self.gates[usize::from(bucket)].subscribe();
                    drop(worker.run(&mut orders, gate).await);
                }
                Err(refusal) => {
                    if let Refusal::Failed(error) = &refusal
                        && let Some(suppressed) = self.engine.admit_warning("bucket")
                    {
                        let sagas = &*self.name;
                        logging::error!(
                            sagas,
                            bucket,
                            error,
                            suppressed,
                            "cannot open a bucket of sagas; retrying"
                        );
                    }

                    refuse_during(&mut orders, &refusal, retry.wait()).await;
                }
            }
        }
    }

    async fn deliver_in_order(
        &self,
        sender_type: &Arc<str>,
        id: &str,
        channels: Vec<Messages>,
    ) -> Result<Vec<Receipt>, Refusal> {
        let mut receipts = Vec::new();
        for Messages { sender, messages } in channels {
            let mut receipt = Receipt::default();
            for message in messages {
                let position = message.position;
                let body = &message.body;
                let result = if position.is_timer() {
                    self.wake(id, position).await
                } else if let Some(signal) = StoredSignal::decode(&body.payload) {
                    self.signal(id, signal).await
                } else {
                    let start = Action::for_entity(sender_type, &sender, &message);
                    self.start_for_entity(id, body, start).await
                };

                match result {
                    Ok(()) => receipt.handled += 1,
                    Err(SagaError::DuplicateId) if body.callback.is_some() => {
                        receipt.refusal = Some(Refusal::Conflict);
                        break;
                    }
                    Err(SagaError::DuplicateId) if **sender_type != *INBOX_SENDER => {
                        receipt.refusal = Some(Refusal::Final(ParkCause::TakenId, TAKEN_ID.into()));
                        break;
                    }
                    // The timer of a saga is never parked, because nothing else would wake it.
                    Err(
                        error @ (SagaError::Input(_)
                        | SagaError::DuplicateId
                        | SagaError::Suspended { .. }
                        | SagaError::NotFound(_)
                        | SagaError::Finished
                        | SagaError::SignalTimedOut
                        | SagaError::SignalConflict
                        | SagaError::UnknownStep { .. }),
                    ) if !position.is_timer() => {
                        receipt.refusal = Some(Refusal::failed(error));
                        break;
                    }
                    Err(error) => return Err(Refusal::Unavailable(error.to_string())),
                }
            }
            receipts.push(receipt);
        }
        Ok(receipts)
    }

    async fn start_for_entity(
        &self,
        id: &str,
        body: &Body,
        start: Action,
    ) -> Result<(), SagaError> {
        let tracer = self.engine.node.system.tracer();
        let sagas = &*self.name;
        let span = if tracer.is_enabled() {
            logging::info_span!(
                "start",
                sagas,
                saga = id,
                otel.name = format!("{sagas} start")
            )
        } else {
            Span::none()
        };
        tracer.set_parent(&span, body.cause.as_deref().copied());

        (self.start)(id.to_owned(), start).instrument(span).await
    }

    async fn signal(
        &self,
        id: &str,
        signal: Result<StoredSignal, CodecError>,
    ) -> Result<(), SagaError> {
        let StoredSignal { name, value } = signal.map_err(SagaError::Input)?;
        let signal = Action::Signal(name, value);
        let ask = |action| self.client.ask(bucket_of(id), id, action, DELIVERY_TIMEOUT);
        match ask(signal.clone()).await {
            Err(SagaError::NotFound(_)) => {}
            answer => return answer.map(drop),
        }

        // It has overtaken the start, which may also have arrived just before this search.
        if let Some(start) = self.client.undelivered_start(id).await? {
            (self.start)(id.to_owned(), start).await?;
        }
        ask(signal).await.map(drop)
    }

    async fn wake(&self, id: &str, timer: Position) -> Result<(), SagaError> {
        let wake = Action::Wake(timer);
        let woken = self.client.ask(bucket_of(id), id, wake, DELIVERY_TIMEOUT);
        woken.await.map(drop)
    }
}

impl Gated for SagaHost {
    fn hold_except(&self, released: BTreeSet<u32>) {
        for (bucket, gate) in (0..).zip(&self.gates) {
            let next = match released.contains(&self.shard_of(bucket)) {
                true => Gate::Open,
                false => Gate::Held,
            };
            gate.send_if_modified(|current| std::mem::replace(current, next) != next);
        }
    }

    fn has_attempts(&self, shard: u32) -> bool {
        (0..BUCKETS).any(|bucket| self.shard_of(bucket) == shard && self.statistics.is_busy(bucket))
    }

    /// There is nothing to store: the next owner repeats each step that has no outcome.
    fn interrupt(&self, _shard: u32) {}
}

impl SagaRecipient for SagaHost {
    fn input_version(&self) -> u32 {
        self.definitions[0].version
    }

    fn migrate_result(&self, record: Bytes) -> Result<Bytes, CodecError> {
        self.definitions[0].migrate_saga_result(record)
    }

    fn deliver<'a>(
        &'a self,
        sender_type: &'a Arc<str>,
        id: &'a str,
        channels: Vec<Messages>,
    ) -> BoxFuture<'a, Result<Vec<Receipt>, Refusal>> {
        Box::pin(self.deliver_in_order(sender_type, id, channels))
    }
}

/// Returns an error that names the first invalid setting of `definitions`.
fn validate(definitions: &[Arc<AnyDefinition>]) -> Result<(), String> {
    let config = &definitions[0].config;
    if config.max_running == 0 || config.max_due_timers == 0 {
        return Err("`max_running` and `max_due_timers` must not be 0".to_owned());
    }

    for definition in definitions {
        definition.validate()?;
    }
    Ok(())
}

/// Awaits `future`, and refuses the requests that arrive in the meantime.
async fn refuse_during<T>(
    orders: &mut mpsc::Receiver<Order>,
    refusal: &Refusal,
    future: impl Future<Output = T>,
) -> T {
    let mut future = pin!(future);
    loop {
        match select(&mut future, pin!(orders.recv())).await {
            Either::Left((output, _)) => return output,
            Either::Right((Some(order), _)) => order.reply.send(Err(refusal.clone())),
            Either::Right((None, _)) => return future.await,
        }
    }
}

/// The sharded actor that passes requests to the task of its bucket.
struct BucketActor {
    sagas: Arc<SagaHost>,
    bucket: Option<u8>,
    /// The claim under which it has passed on its last request.
    shard: Option<OwnedShard>,
}

impl Actor for BucketActor {
    type Msg = Order;

    async fn handle(&mut self, order: Order, _: &mut Context<Self>) -> ActorResult {
        let Some(bucket) = self.bucket else {
            return Ok(());
        };

        let engine = &self.sagas.engine;
        match engine.enter(self.sagas.shard_of(bucket)).await {
            Ok(ownership) => {
                self.shard = Some(OwnedShard::new(engine, ownership));
                let queue = &self.sagas.queues[usize::from(bucket)];
                drop(queue.send(order).await);
            }
            Err(refusal) => order.reply.send(Err(refusal)),
        }
        Ok(())
    }

    /// The next owner would fence the unfinished writes, and repeat their steps.
    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if let Some(shard) = &self.shard {
            drop(shard.flush(AwaitedWrite::Last).await);
        }
        Ok(())
    }

    fn describe(_: &Order) -> &'static str {
        "Saga"
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
