//! A test actor that is controlled by its messages, and helpers that build pipelines for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use greenroom::prelude::*;
use greenroom::{GuardedCause, GuardedError};
use greenroom_resilience::backoff::Jitter;
use greenroom_resilience::pipeline::{PipelineBuilder, RejectReason};
use greenroom_resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use tokio::sync::Semaphore;

use crate::support::ms;

pub(crate) enum ShopMsg {
    /// Increments the count.
    Record(u32),
    /// Increments the count and replies with it.
    Count(Reply<u32>),
    /// Increments the count. Drops the reply unless the count exceeds the given number.
    Flaky(u32, Reply<u32>),
    /// Increments the count, waits for the gate, and then replies.
    Block(Reply<u32>),
    /// Increments the count and replies with the given result.
    Echo(Result<u32, &'static str>, Reply<Result<u32, &'static str>>),
}

#[derive(Clone)]
pub(crate) struct Gate {
    permits: Arc<Semaphore>,
    handled: Arc<AtomicU32>,
}

impl Gate {
    /// Releases `permits` blocked handlers.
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

/// Spawns a shop whose mailbox holds `capacity` messages and rejects any more.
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

/// Spawns a shop that is blocked in a handler and whose mailbox is full.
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

/// Spawns a shop that is blocked in a handler and has one free mailbox slot.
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

/// Returns a pipeline builder with a fixed seed, so that runs are reproducible.
pub(crate) fn pipeline_builder() -> PipelineBuilder {
    Pipeline::builder("shop").non_idempotent().seed(1)
}

pub(crate) fn retry_pipeline() -> Pipeline {
    build(pipeline_builder().retry(retry_config()))
}

/// Returns a circuit breaker config that opens on the first failure and stays open for an hour.
pub(crate) fn trip_on_first_failure() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(3_600_000))
}

/// Returns the reason for which a policy rejected the call.
pub(crate) fn reject_reason<M>(error: &GuardedError<M>) -> RejectReason {
    error
        .rejected()
        .unwrap_or_else(|| panic!("{error:?}"))
        .reason
}

/// Returns the error of the last attempt.
pub(crate) fn ask_error<M>(error: &GuardedError<M>) -> &AskError {
    match error.cause() {
        GuardedCause::Ask(error) => error,
        other => panic!("{other:?}"),
    }
}

/// Returns a factory for another shop that shares `gate` and its count.
pub(crate) fn shop_factory(gate: &Gate) -> impl FnMut() -> Shop + Send + 'static {
    let gate = gate.clone();
    move || Shop(gate.clone())
}
