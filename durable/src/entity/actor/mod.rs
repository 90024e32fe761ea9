//! [`EntityActor`]: handles the requests to one entity.
//!
//! # Design
//!
//! A handler's failure is not a failure of the actor. Its changes are discarded, so a supervisor
//! has nothing to repair, and a restart delay would hold up the entity's other callers.

mod calls;
mod deferred_snapshots;
mod deliveries;
mod execution;
mod outcomes;
mod polls;
mod rebuild;
mod repair;
mod request_traces;
mod steps;
mod task_control;

use std::ops::Range;
use std::sync::Arc;

use greenroom::{Actor, ActorResult, Context, StopReason};
use greenroom_resilience::logging;
use tokio::time::Instant;

use super::activation::Activation;
use super::activation::request_filter::RequestFilter;
use super::cache::{CachedState, Entry};
use super::host::EntityHost;
use crate::handle::OwnedShard;
use crate::memory::ACTOR_SIZE;
use crate::shard::state::{AwaitedWrite, Ownership};
use crate::store::records::EntityKeys;
use crate::wire::{ProjectionRequest, Refusal, Request, Response};
use crate::workers::permit_server::LIMITER_KEY;
use rebuild::FailedRebuild;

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
    pub(super) failed_rebuild: Option<Box<FailedRebuild>>,
    /// Keys that have no record of a step: one range for each bucket of sagas that has sent one.
    vacant_steps: Vec<Range<Vec<u8>>>,
    /// It is borrowed from the cache for one request, like `requests`.
    pub(super) activation: Option<Box<Activation>>,
    pub(super) requests: Option<Box<RequestFilter>>,
    /// The bytes that those two take in the memory budget.
    borrowed_size: usize,
    /// When the caller of the current request gives up, if its entity may have to be loaded.
    pub(super) load_deadline: Option<Instant>,
    /// When its last request ended.
    used_at: Instant,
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
                Request::Command(command, mut reply) => {
                    let result = self.on_command(&command, &mut reply).await;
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
                Request::Probe(reply) => match self.enter().await {
                    // In a task, because the actor has the probes of other callers too.
                    Ok(()) => {
                        let answer = self.shard.clone().answer_probe(reply, ());
                        self.host.runtime.system().spawn_task(answer);
                    }
                    Err(refusal) => reply.send(Err(refusal)),
                },
            }

            self.return_to_cache();
            Ok(())
        })
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if *self.key == *LIMITER_KEY {
            self.host.permits.release_waiters();
        }

        let is_leaving = self.shard.is_leaving();
        if is_leaving || self.used_at.elapsed() >= self.host.config().passivate_after {
            self.host.cache.remove(&self.key);
        } else {
            self.host.cache.deactivate(&self.key);
        }

        // The next owner would fence the unfinished writes, and their callers would ask again.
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
            Request::Probe(..) => "Probe",
        }
    }

    /// A delivery has messages from many traces, each of which gets a span of its own.
    fn is_traced(request: &Request) -> bool {
        matches!(request, Request::Command(..))
    }
}

impl Drop for EntityActor {
    fn drop(&mut self) {
        self.forget_vacant_steps();
        let states = &self.host.engine.node.memory.states;
        states.resize(ACTOR_SIZE + self.borrowed_size, 0);
    }
}

impl EntityActor {
    pub(crate) fn new(host: &Arc<EntityHost>, key: &str) -> Self {
        let unclaimed = Ownership {
            shard: host.runtime.sharding().shard_of(key),
            ..Ownership::default()
        };
        host.engine.node.memory.states.resize(0, ACTOR_SIZE);

        Self {
            host: Arc::clone(host),
            key: key.into(),
            shard: OwnedShard::new(&host.engine, unclaimed),
            last_write: AwaitedWrite::Last,
            feed_end: None,
            failed_rebuild: None,
            vacant_steps: Vec::new(),
            activation: None,
            requests: None,
            borrowed_size: 0,
            load_deadline: None,
            used_at: Instant::now(),
        }
    }

    /// Waits until the shard is open, and takes what the node knows about the entity under that
    /// claim of it. Each request that reads or changes the entity must call this first, and once.
    pub(super) async fn enter(&mut self) -> Result<(), Refusal> {
        let ownership = self.host.engine.enter(self.shard.number()).await?;

        if ownership != self.shard.ownership {
            self.shard.ownership = ownership;
            self.last_write = AwaitedWrite::Last;
            self.feed_end = None;
            self.failed_rebuild = None;
            self.forget_vacant_steps();
        }

        self.borrow_from_cache();
        Ok(())
    }

    fn borrow_from_cache(&mut self) {
        debug_assert_eq!(self.borrowed_size, 0, "a request enters once");
        let cache = &self.host.cache;
        let Some(entry) = cache.take(&self.key) else {
            return;
        };
        if entry.ownership != self.shard.ownership {
            cache.discard(&self.key, entry);
            return;
        }

        self.borrowed_size = entry.size(&self.key);
        self.requests = entry.requests;
        self.activation = match entry.state {
            Some(CachedState::Active(activation)) => Some(activation),
            // After an error, a load from the store succeeds or reports the cause.
            Some(CachedState::Idle(idle)) => idle.activate(&self.host, &self.key).ok(),
            None => None,
        };
    }

    fn return_to_cache(&mut self) {
        self.load_deadline = None;
        self.used_at = Instant::now();
        let borrowed_size = std::mem::take(&mut self.borrowed_size);

        let mut activation = self.activation.take();
        if let Some(activation) = &mut activation {
            // The link refers to the host, which owns the cache.
            activation.instance.scope().link = None;
            activation.measure();
        } else if self.requests.is_none() {
            let states = &self.host.engine.node.memory.states;
            states.resize(borrowed_size, 0);
            return;
        }

        let entry = Entry {
            ownership: self.shard.ownership,
            used_at: self.used_at,
            state: activation.map(CachedState::Active),
            requests: self.requests.take(),
        };
        self.host.cache.put(&self.key, entry, borrowed_size);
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
            // The writes of other entities need not be awaited.
            let keys = EntityKeys(&self.key).all();
            let ownership = self.shard.ownership;
            let engine = &self.host.engine;
            if engine.read(|engine| engine.has_unwritten_in(ownership, &keys))? {
                self.flush().await?;
            }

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
            logging::error!(entity_type, key, error, suppressed, "{what}");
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
