//! [`Partition`]: the sharded entity that runs one orchestrator on the node that holds its lease.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::prelude::*;
use greenroom::remote::RemoteMessage;
use greenroom::supervision::RestartType;
use greenroom_protocols_core::saga::SagaOutcome;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::any_definition::AnyDefinition;
use super::history::HistoryEvent;
use super::input::AnyInput;
use super::orchestrator_actor::{
    ActiveSaga, Hosting, OrchestratorMsg, OutcomeCounts, OutcomeReply, Request, SagaState,
};
use super::orchestrator_handle::{Orchestrator, SagaError};
use super::store::SagaStore;
use crate::actor_factory::once;
use crate::journal::{Journal, LeaseCheck};
use crate::sharding::ShardLease;

/// The delay before another attempt to open a partition.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

pub(super) type Response<T> = Reply<Result<T, Refusal>>;

/// A request to a [`Partition`]. All are idempotent. The `String` is the ID of a saga.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum PartitionMsg {
    /// Activates the partition, and keeps it from being passivated.
    Wake,
    /// Starts a saga with this encoded input, and replies once it is durable.
    Start(String, Bytes, Response<()>),
    /// Like `Start`, but replies with the outcome.
    Run(String, Bytes, Response<Option<SagaOutcome>>),
    Outcome(String, Response<Option<SagaOutcome>>),
    Status(String, Response<Option<SagaState>>),
    History(String, Response<Option<Vec<HistoryEvent>>>),
    Cancel(String, Response<bool>),
    Resume(String, Response<bool>),
    ForceFinish(String, SagaOutcome, Response<bool>),
    InFlight(Response<Vec<ActiveSaga>>),
}

impl RemoteMessage for PartitionMsg {
    const NAME: &'static str = "greenroom/sagas@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// A [`SagaError`] in a form that can be sent to another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Refusal {
    DuplicateId,
    Input(CodecError),
    Suspended { id: String, reason: String },
    Unavailable(String),
}

impl From<SagaError> for Refusal {
    fn from(error: SagaError) -> Self {
        match error {
            SagaError::DuplicateId => Self::DuplicateId,
            SagaError::Input(error) => Self::Input(error),
            SagaError::Suspended { id, reason } => Self::Suspended { id, reason },
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<Refusal> for SagaError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::DuplicateId => Self::DuplicateId,
            Refusal::Input(error) => Self::Input(error),
            Refusal::Suspended { id, reason } => Self::Suspended { id, reason },
            Refusal::Unavailable(reason) => Self::Unavailable(reason),
        }
    }
}

/// Returns the name of the journal of `partition` of the sagas `name`.
pub(super) fn journal_name(name: &str, partition: u32) -> String {
    format!("greenroom/sagas/{name}/{partition}")
}

pub(super) struct Partition {
    journal_name: String,
    definitions: Vec<Arc<AnyDefinition>>,
    store: SagaStore,
    counts: Arc<OutcomeCounts>,
    has_lease: LeaseCheck,
    journal: Option<Journal>,
    /// The orchestrator, or the reason why it did not open.
    orchestrator: Result<Orchestrator<AnyInput>, String>,
    /// The number of attempts to open the orchestrator, and the earliest time of the next one.
    attempts: (u64, Instant),
    /// Asks the node's activator for a `Wake`.
    needs_wake: Arc<Notify>,
}

impl Drop for Partition {
    fn drop(&mut self) {
        self.needs_wake.notify_one();
    }
}

impl Partition {
    pub(super) fn new(
        journal_name: String,
        definitions: Vec<Arc<AnyDefinition>>,
        store: SagaStore,
        counts: Arc<OutcomeCounts>,
        lease: ShardLease,
        needs_wake: Arc<Notify>,
    ) -> Self {
        Self {
            journal_name,
            definitions,
            store,
            counts,
            has_lease: Arc::new(move || lease.epoch().is_some()),
            journal: None,
            orchestrator: Err("the partition has not opened".to_owned()),
            attempts: (0, Instant::now()),
            needs_wake,
        }
    }

    /// Takes the journal over and resumes its sagas, unless they are running.
    async fn ensure_open(&mut self, ctx: &mut Context<Self>) {
        let is_open = self.orchestrator.as_ref();
        if is_open.is_ok_and(|orchestrator| !orchestrator.actor.is_stopped()) {
            return;
        }
        // The next `Wake` tries again, or finds that this attempt has succeeded.
        self.needs_wake.notify_one();
        if Instant::now() < self.attempts.1 || !(self.has_lease)() {
            return;
        }
        let opened = self.open(ctx).await.map_err(|error| error.to_string());
        if let Err(error) = &opened
            && self.orchestrator.as_ref().err() != Some(error)
        {
            let journal = &self.journal_name;
            tracing::error!(journal, error, "cannot open a partition of sagas; retrying");
        }
        self.orchestrator = opened;
        self.attempts = (self.attempts.0 + 1, Instant::now() + REOPEN_DELAY);
    }

    async fn open(&mut self, ctx: &mut Context<Self>) -> Result<Orchestrator<AnyInput>, SagaError> {
        if let Some(journal) = self.journal.take() {
            journal.close();
        }
        let (storage, has_lease) = (Arc::clone(&self.store.0), Arc::clone(&self.has_lease));
        let journal = storage
            .take_over(&self.journal_name, has_lease, ctx)
            .await?;
        self.journal = Some(journal.clone());
        let hosting = Hosting {
            has_lease: Some(Arc::clone(&self.has_lease)),
            counts: Arc::clone(&self.counts),
        };
        let (system, definitions) = (ctx.system(), self.definitions.clone());
        let actor = Orchestrator::recover(&system, definitions, journal, hosting).await?;
        let actor = ctx.spawn(format!("orchestrator-{}", self.attempts.0), once(actor));
        let actor = actor.restart(RestartType::Temporary).await?;
        let (watched, needs_wake) = (actor.clone(), Arc::clone(&self.needs_wake));
        // Not a task of this actor, for which a handoff would wait.
        system.spawn_task(async move {
            watched.terminated().await;
            needs_wake.notify_one();
        });
        Ok(Orchestrator {
            actor,
            version: self.definitions[0].version,
            counts: Arc::clone(&self.counts),
            input: PhantomData,
        })
    }

    /// Lets the orchestrator answer a request for an outcome, for which a handoff does not wait.
    async fn forward(
        &mut self,
        id: String,
        reply: Response<Option<SagaOutcome>>,
        request: impl FnOnce(OutcomeReply) -> Request,
    ) {
        if let Ok(orchestrator) = &self.orchestrator {
            let reply = reply.adapt(|it: Result<_, SagaError>| it.map_err(Refusal::from));
            let request = OrchestratorMsg::Request(id, request(reply));
            // If this fails, the reply is dropped and the caller retries.
            drop(orchestrator.actor.tell(request).await);
        }
    }

    /// Answers a request in a task. A handoff waits for these tasks, so `request` must be brief.
    fn serve<T: Send + 'static, F: Future<Output = Result<T, SagaError>> + Send + 'static>(
        &self,
        ctx: &mut Context<Self>,
        reply: Response<T>,
        request: impl FnOnce(Orchestrator<AnyInput>) -> F,
    ) {
        match self.orchestrator.clone().map(request) {
            // With too many tasks, the reply is dropped and the caller retries.
            Ok(request) => drop(ctx.spawn_task(async move {
                reply.send(request.await.map_err(Refusal::from));
            })),
            Err(reason) => reply.send(Err(Refusal::Unavailable(reason))),
        }
    }
}

impl Actor for Partition {
    type Msg = PartitionMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.ensure_open(ctx).await;
        Ok(())
    }

    async fn handle(&mut self, message: PartitionMsg, ctx: &mut Context<Self>) -> ActorResult {
        if !(self.has_lease)() {
            // The caller retries. If this node regains the shard, a new instance gets the lease.
            ctx.passivate();
            return Ok(());
        }
        match message {
            // Other messages do not open the partition, which would inherit their deadlines.
            PartitionMsg::Wake => self.ensure_open(ctx).await,
            PartitionMsg::Start(id, record, reply) => {
                let input = self.definitions[0].decode_input(&id, &record);
                self.serve(ctx, reply, |it| async move {
                    it.start(id, input?, record.into()).await
                });
            }
            PartitionMsg::Run(id, record, reply) => {
                match self.definitions[0].decode_input(&id, &record) {
                    Ok(input) => {
                        let run = |reply| Request::Run(input, record.into(), reply);
                        self.forward(id, reply, run).await;
                    }
                    Err(error) => reply.send(Err(Refusal::Input(error))),
                }
            }
            PartitionMsg::Outcome(id, reply) => self.forward(id, reply, Request::Outcome).await,
            PartitionMsg::Status(id, reply) => {
                self.serve(ctx, reply, |it| async move { it.status(id).await });
            }
            PartitionMsg::History(id, reply) => {
                self.serve(ctx, reply, |it| async move { it.history(id).await });
            }
            PartitionMsg::Cancel(id, reply) => {
                self.serve(ctx, reply, |it| async move { it.cancel(id).await });
            }
            PartitionMsg::Resume(id, reply) => {
                self.serve(ctx, reply, |it| async move { it.resume(id).await });
            }
            PartitionMsg::ForceFinish(id, outcome, reply) => {
                self.serve(ctx, reply, |it| async move {
                    it.force_finish(id, outcome).await
                });
            }
            PartitionMsg::InFlight(reply) => {
                self.serve(ctx, reply, |it| async move { it.in_flight().await });
            }
        }
        Ok(())
    }
}
