//! [`EntityActor`]: handles the requests to one entity.
//!
//! # Design
//!
//! A handler's failure is not a failure of the actor. Its changes are discarded, so a supervisor
//! has nothing to repair, and a restart delay would hold up the entity's other callers.

use std::sync::Arc;

use greenroom::{Actor, ActorResult, Context, StopReason};

use super::activation::Activation;
use super::host::EntityHost;
use super::rebuild::FailedRebuild;
use super::request_filter::RequestFilter;
use crate::durable::handle::OwnedShard;
use crate::durable::shard::state::{AwaitedWrite, Ownership};
use crate::durable::wire::{ProjectionRequest, Refusal, Request, Response};
use crate::durable::workers::permit_server::LIMITER_KEY;

pub(crate) struct EntityActor {
    pub(super) host: Arc<EntityHost>,
    pub(super) key: Arc<str>,
    /// The claim of the shard under which the other fields are valid.
    pub(super) shard: OwnedShard,
    /// The write with the last commit, which each response waits for. At first it is the last one
    /// of the shard, because an earlier actor may have left commits.
    pub(super) last_write: AwaitedWrite,
    /// The end of the shard's feed after the last commit, if that is known.
    pub(super) feed_end: Option<u64>,
    pub(super) activation: Option<Box<Activation>>,
    pub(super) requests: Option<Box<RequestFilter>>,
    pub(super) failed_rebuild: Option<Box<FailedRebuild>>,
}

impl Actor for EntityActor {
    type Msg = Request;

    // Boxed, so that the task of an idle entity is small.
    fn handle(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send {
        Box::pin(async move {
            match request {
                Request::Command(command, reply) => {
                    let result = self.on_command(&command).await;
                    self.respond(reply, result);
                }
                Request::Deliver(delivery, reply) => {
                    let result = Box::pin(self.on_delivery(&delivery)).await;
                    self.respond(reply, result);
                }
                Request::Follow(follow, reply) => {
                    Box::pin(self.on_follow(*follow, reply, ctx)).await;
                }
                Request::Resolve(request, reply) => {
                    let result = Box::pin(self.on_resolve(*request)).await;
                    self.respond(reply, result);
                }
                Request::Repair(repair, reply) => {
                    let result = Box::pin(self.on_repair(*repair)).await;
                    self.respond(reply, result);
                }
                Request::Project(request, reply) => match self.enter().await {
                    Ok(()) => self.on_control(&request, reply),
                    Err(refusal) => reply.send(Err(refusal)),
                },
                Request::CleanUp(cleanup, reply) => {
                    let result = Box::pin(self.on_cleanup(*cleanup)).await;
                    self.respond(reply, result);
                }
                Request::EndAttempt(end, reply) => {
                    let result = Box::pin(self.on_attempt_end(&end)).await;
                    self.respond(reply, result);
                }
                Request::ControlTask(request, reply) => {
                    let result = Box::pin(self.on_task_request(*request)).await;
                    self.respond(reply, result);
                }
                Request::Report(report, reply) => reply.send(self.host.permits.on_report(*report)),
                Request::AwaitPermits(session, reply) => {
                    self.host.permits.on_await_permits(session, reply);
                }
            }

            Ok(())
        })
    }

    /// The next owner would fence the unfinished writes, and their callers would have to ask again.
    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if *self.key == *LIMITER_KEY {
            self.host.permits.release_waiters();
        }

        drop(self.shard.flush(self.last_write).await);
        Ok(())
    }

    fn describe(request: &Request) -> &'static str {
        match request {
            Request::Command(..) => "Command",
            Request::Deliver(..) => "Deliver",
            Request::Follow(..) => "Follow",
            Request::Resolve(..) => "Resolve",
            Request::Repair(..) => "Repair",
            Request::Project(..) => "Project",
            Request::CleanUp(..) => "CleanUp",
            Request::EndAttempt(..) => "EndAttempt",
            Request::ControlTask(..) => "ControlTask",
            Request::Report(..) => "Report",
            Request::AwaitPermits(..) => "AwaitPermits",
        }
    }

    /// A delivery has messages from many traces, each of which gets a span of its own.
    fn is_traced(request: &Request) -> bool {
        matches!(request, Request::Command(..))
    }
}

impl EntityActor {
    pub(crate) fn new(host: &Arc<EntityHost>, key: &str) -> Self {
        let unclaimed = Ownership {
            shard: host.runtime.sharding().shard_of(key),
            ..Ownership::default()
        };

        Self {
            host: Arc::clone(host),
            key: key.into(),
            shard: OwnedShard::new(&host.engine, unclaimed),
            last_write: AwaitedWrite::Last,
            feed_end: None,
            activation: None,
            requests: None,
            failed_rebuild: None,
        }
    }

    /// Waits until the shard is open, and forgets what the actor knew under an earlier claim of it.
    pub(super) async fn enter(&mut self) -> Result<(), Refusal> {
        let ownership = self.host.engine.enter(self.shard.number()).await?;

        if ownership != self.shard.ownership {
            self.shard.ownership = ownership;
            self.last_write = AwaitedWrite::Last;
            self.activation = None;
            self.feed_end = None;
            self.requests = None;
            self.failed_rebuild = None;
        }

        Ok(())
    }

    /// Sends `result` once everything that it can reveal is durable.
    pub(super) fn respond<T: Send + 'static>(
        &self,
        reply: Response<T>,
        result: Result<T, Refusal>,
    ) {
        match (result, self.shard.check_lease()) {
            (Err(refusal @ Refusal::Unavailable(_)), _) | (_, Err(refusal)) => {
                reply.send(Err(refusal));
            }
            (result, Ok(())) => {
                let send = |written: Result<(), Refusal>| reply.send(written.and(result));
                self.shard.after_write(self.last_write, send);
            }
        }
    }

    /// Takes the loaded state, or loads it. It is dropped unless the caller puts it back, so no
    /// error can leave a state that differs from the commits.
    pub(super) async fn take_activation(&mut self) -> Result<Box<Activation>, Refusal> {
        if let Some(activation) = self.activation.take() {
            return Ok(activation);
        }

        Box::pin(async {
            self.flush().await?;
            if self.requests.is_none() && self.host.request_filters.is_worth_loading() {
                self.reset_filter();
            }

            // Started first, to share a call to the store with the load.
            let page = self.read_requests();
            let loaded = self.load().await;
            self.add_requests(page.await);

            loaded.inspect_err(|refusal| self.log_failure("cannot load an entity", refusal))
        })
        .await
    }

    /// Waits until the commits of the entity are durable.
    pub(super) async fn flush(&mut self) -> Result<(), Refusal> {
        self.shard.flush(self.last_write).await?;
        self.last_write = AwaitedWrite::Nothing;
        Ok(())
    }

    pub(super) fn log_failure(&self, what: &'static str, refusal: &Refusal) {
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.host.engine.admit_warning(what)
        {
            let entity_type = &**self.host.name();
            let key = &*self.key;
            tracing::error!(entity_type, key, error, suppressed, "{what}");
        }
    }

    fn on_control(&self, request: &ProjectionRequest, reply: Response<()>) {
        let now = self.host.engine.now();
        let ownership = self.shard.ownership;

        self.host.engine.update(|engine| {
            engine.control_projection(now, ownership, &self.key, self.feed_end, request, reply);
        });
    }
}
