//! An actor that answers as it is told, and pipelines around it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{GuardedCause, GuardedError};
use greenroom_resilience::backoff::Jitter;
use greenroom_resilience::pipeline::{PipelineBuilder, RejectReason};
use greenroom_resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use tokio::sync::Semaphore;

pub(crate) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) enum ShopMsg {
    /// Counted.
    Record(u32),
    /// Counted and answered with how many were counted.
    Count(Reply<u32>),
    /// Counted; the reply is dropped the first so many times.
    Flaky(u32, Reply<u32>),
    /// Counted; waits for the gate, and answers.
    Block(Reply<u32>),
    /// Answered with what it is, an error or not.
    Echo(Result<u32, &'static str>, Reply<Result<u32, &'static str>>),
}

#[derive(Clone)]
pub(crate) struct Gate {
    permits: Arc<Semaphore>,
    handled: Arc<AtomicU32>,
}

impl Gate {
    /// Lets so many held messages go on.
    pub(crate) fn open(&self, permits: usize) {
        self.permits.add_permits(permits);
    }

    pub(crate) fn handled(&self) -> u32 {
        self.handled.load(Ordering::SeqCst)
    }
}

pub(crate) struct Shop(Gate);

impl Actor for Shop {
    type Msg = ShopMsg;

    async fn handle(&mut self, message: ShopMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let count = || self.0.handled.fetch_add(1, Ordering::SeqCst) + 1;
        match message {
            ShopMsg::Record(_) => drop(count()),
            ShopMsg::Count(reply) => reply.send(count()),
            ShopMsg::Flaky(failures, reply) => {
                let count = count();
                if count > failures {
                    reply.send(count);
                }
            }
            ShopMsg::Block(reply) => {
                let count = count();
                self.0.permits.acquire().await?.forget();
                reply.send(count);
            }
            ShopMsg::Echo(result, reply) => {
                count();
                reply.send(result);
            }
        }
        Ok(())
    }
}

/// A shop with room for so many orders that wait, which refuses the others.
pub(crate) async fn spawn_shop(system: &System, capacity: usize) -> (ActorRef<ShopMsg>, Gate) {
    let gate = Gate {
        permits: Arc::new(Semaphore::new(0)),
        handled: Arc::default(),
    };
    let gate_clone = gate.clone();
    let shop = system
        .spawn("shop", move || Shop(gate_clone.clone()))
        .mailbox(move |mailbox| mailbox.capacity(capacity).overflow(Overflow::Reject));
    (shop.await.unwrap(), gate)
}

/// A shop that handles a held order and has no room for another, and those two orders' tasks.
pub(crate) async fn spawn_full_shop(system: &System) -> (ActorRef<ShopMsg>, Gate) {
    let (shop, gate) = spawn_shop(system, 1).await;
    for _ in 0..2 {
        let shop = shop.clone();
        tokio::spawn(async move { shop.ask(ShopMsg::Block).timeout(ms(60_000)).await });
        tokio::time::sleep(ms(1)).await;
    }
    assert_eq!(gate.handled(), 1);
    (shop, gate)
}

/// A shop that handles a held order and has room for another.
pub(crate) async fn spawn_busy_shop(system: &System) -> (ActorRef<ShopMsg>, Gate) {
    let (shop, gate) = spawn_full_shop(system).await;
    gate.open(1);
    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 2);
    (shop, gate)
}

pub(crate) fn retry_config() -> RetryConfig {
    let retry = RetryConfig::constant(ms(10)).jitter(Jitter::None);
    retry.max_attempts(4).no_budget()
}

pub(crate) fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().unwrap()
}

/// With a seed, so that each run draws the same.
pub(crate) fn pipeline_builder() -> PipelineBuilder {
    Pipeline::builder("shop").seed(1)
}

pub(crate) fn retry_pipeline() -> Pipeline {
    build(pipeline_builder().retry(retry_config()))
}

/// Opens at the first failure, for ever.
pub(crate) fn trip_on_first_failure() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(3_600_000))
}

/// Why a policy ended the call.
pub(crate) fn reject_reason<M>(error: &GuardedError<M>) -> RejectReason {
    error
        .rejected()
        .unwrap_or_else(|| panic!("{error:?}"))
        .reason
}

/// How the last ask ended.
pub(crate) fn ask_error<M>(error: &GuardedError<M>) -> &AskError {
    match error.cause() {
        GuardedCause::Ask(error) => error,
        other => panic!("{other:?}"),
    }
}

/// A second shop that counts with the first.
pub(crate) fn shop_factory(gate: &Gate) -> impl FnMut() -> Shop + Send + 'static {
    let gate = gate.clone();
    move || Shop(gate.clone())
}
