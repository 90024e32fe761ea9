//! Tests of `call_blocking`. The clock advances only when a test advances it, because tokio does
//! not skip time while a blocking task runs.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};

use futures::poll;
use greenroom_support::wait::wait_until;
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

use super::*;
use crate::bulkhead::AcquireError;
use crate::{
    AdaptiveLimiterConfig, BulkheadConfig, HedgeConfig, Jitter, LoadShedderConfig, Registry,
    RetryConfig,
};

/// A service whose calls block until the test answers them. Dropping it unblocks all calls.
#[derive(Default)]
struct Service {
    replies: Arc<parking_lot::Mutex<Vec<Sender<ServiceResult>>>>,
}

impl Service {
    fn operation(&self) -> impl Fn() -> ServiceResult + Send + Sync + use<> {
        let replies = Arc::downgrade(&self.replies);
        move || {
            let (sender, receiver) = channel();
            replies.upgrade().ok_or("gone")?.lock().push(sender);
            receiver.recv().unwrap_or(Err("gone"))
        }
    }

    fn started(&self) -> usize {
        self.replies.lock().len()
    }

    fn answer(&self, index: usize, result: ServiceResult) {
        let sent = self.replies.lock()[index].send(result);
        sent.expect("the thread is waiting");
    }

    /// Polls `call`, which must be pending, and waits until `started` threads have started.
    async fn run(&self, call: Pin<&mut impl Future>, started: usize) {
        assert!(poll!(call).is_pending(), "the call should be pending");
        wait_until(|| self.started() == started).await;
    }

    /// Makes a call that times out after 100 ms while its thread runs.
    async fn time_out(&self, pipeline: &Pipeline) -> Rejected {
        let mut call = pin!(pipeline.call_blocking(self.operation()));
        self.run(call.as_mut(), self.started() + 1).await;
        advance(ms(100)).await;
        expect_rejected(call.await)
    }
}

fn limited(builder: PipelineBuilder, limit: usize) -> PipelineBuilder {
    builder.bulkhead(BulkheadConfig::max_concurrent_calls(limit))
}

fn database(limit: usize) -> PipelineBuilder {
    limited(Pipeline::builder("db"), limit).attempt_timeout(ms(100))
}

fn retry() -> RetryConfig {
    RetryConfig::constant(ms(10)).jitter(Jitter::None)
}

fn hedged(limit: usize) -> Pipeline {
    let builder = limited(Pipeline::builder("db"), limit).idempotent();
    let builder = builder.hedge(HedgeConfig::delay(ms(50)).no_budget());
    builder.build().expect("the policies are valid")
}

fn in_use(pipeline: &Pipeline) -> usize {
    let bulkhead = pipeline.snapshot().bulkhead;
    bulkhead.expect("the pipeline has a bulkhead").in_use
}

fn full(max_concurrent: usize) -> RejectReason {
    RejectReason::Bulkhead(AcquireError::Full {
        max_concurrent,
        queued: 0,
    })
}

async fn probe(pipeline: &Pipeline) -> Result<u32, CallError<&'static str>> {
    pipeline.call_blocking(|| Ok(7)).await
}

fn single_thread_pool() -> Runtime {
    let mut builder = Builder::new_current_thread();
    let builder = builder.enable_time().start_paused(true);
    let runtime = builder.max_blocking_threads(1).build();
    runtime.expect("the runtime starts")
}

#[tokio::test(start_paused = true)]
async fn timed_out_threads_keep_their_bulkhead_permits() {
    let pipeline = database(2).build().unwrap();
    let service = Service::default();
    for _ in 0..2 {
        let rejected = service.time_out(&pipeline).await;
        assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(100)));
        assert_eq!(rejected.outcome(), Outcome::Unknown);
    }

    assert_eq!(expect_rejected(probe(&pipeline).await).reason, full(2));
    service.answer(0, Ok(1));
    wait_until(|| in_use(&pipeline) == 1).await;
    assert_eq!(probe(&pipeline).await, Ok(7));
    assert_eq!(in_use(&pipeline), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_call_passes_its_permit_to_a_waiter_only_when_the_thread_finishes() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(1).max_queued(1);
    let builder = Pipeline::builder("db").bulkhead(bulkhead.max_wait(ms(500)));
    let pipeline = builder.build().unwrap();
    let service = Service::default();
    let mut first = Box::pin(pipeline.call_blocking(service.operation()));
    service.run(first.as_mut(), 1).await;

    let mut second = pin!(probe(&pipeline));
    assert!(poll!(second.as_mut()).is_pending());

    drop(first);
    let occupancy = pipeline.snapshot().bulkhead.unwrap();
    assert_eq!((occupancy.in_use, occupancy.queued), (1, 1));

    service.answer(0, Ok(1));
    assert_eq!(second.await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn breaker_records_a_timeout_at_once_and_limiters_count_the_thread() {
    let pipeline = Pipeline::builder("db")
        .load_shed(LoadShedderConfig::in_flight(4))
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(1))
        .adaptive_concurrency(AdaptiveLimiterConfig::aimd())
        .attempt_timeout(ms(100));
    let pipeline = pipeline.build().unwrap();
    let service = Service::default();
    let load = || {
        let snapshot = pipeline.snapshot();
        (snapshot.adaptive_in_flight.unwrap(), snapshot.utilization)
    };

    service.time_out(&pipeline).await;
    assert_eq!(pipeline.breaker().unwrap().state(), BreakerState::Open);
    assert_eq!(load(), (1, Some(0.25)));

    service.answer(0, Ok(1));
    wait_until(|| load() == (0, Some(0.0))).await;
}

#[tokio::test(start_paused = true)]
async fn each_retry_after_a_timeout_needs_its_own_permit() {
    let builder = || Pipeline::builder("db").idempotent();
    let inside = limited(builder().retry(retry()), 2);
    let outside = limited(builder(), 2).retry(retry());
    let timed_out = RejectReason::AttemptTimeout(ms(100));
    for (builder, reason) in [(inside, full(2)), (outside, timed_out)] {
        let pipeline = builder.attempt_timeout(ms(100)).build().unwrap();
        let service = Service::default();
        let mut call = pin!(pipeline.call_blocking(service.operation()));
        for (started, elapse) in [(1, 100), (1, 10), (2, 100)] {
            service.run(call.as_mut(), started).await;
            advance(ms(elapse)).await;
        }

        let mut polled = poll!(call.as_mut());
        if polled.is_pending() {
            advance(ms(10)).await;
            polled = poll!(call.as_mut());
        }

        let polled = polled.map(|result| expect_rejected(result).reason);
        assert_eq!((polled, in_use(&pipeline)), (reason.into(), 2));

        drop(service);
        wait_until(|| in_use(&pipeline) == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn losing_hedged_attempt_keeps_a_permit() {
    for winner in [0, 1] {
        let pipeline = hedged(2);
        let service = Service::default();
        let mut call = pin!(pipeline.call_blocking(service.operation()));
        service.run(call.as_mut(), 1).await;
        advance(ms(50)).await;
        service.run(call.as_mut(), 2).await;
        assert_eq!(in_use(&pipeline), 2);

        service.answer(winner, Ok(1));
        assert_eq!((call.await, in_use(&pipeline)), (Ok(1), 1));

        drop(service);
        wait_until(|| in_use(&pipeline) == 0).await;
    }
}

#[test]
fn hedged_attempt_without_a_permit_starts_only_if_the_first_fails() {
    single_thread_pool().block_on(async {
        for (first, started) in [(Ok(1), 1), (Err("down"), 2)] {
            let pipeline = hedged(1);
            let service = Service::default();
            let mut call = pin!(pipeline.call_blocking(service.operation()));
            service.run(call.as_mut(), 1).await;
            advance(ms(50)).await;
            service.run(call.as_mut(), 1).await;
            service.answer(0, first);

            // The pool runs tasks in order, so a hedged attempt in its queue would start first.
            let barrier = spawn_blocking(|| ());
            wait_until(|| barrier.is_finished() || service.started() > 1).await;
            assert_eq!(service.started(), 1);

            if first.is_err() {
                service.run(call.as_mut(), started).await;
                service.answer(1, Ok(1));
            }

            assert_eq!((call.await, in_use(&pipeline)), (Ok(1), 0));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn running_thread_keeps_its_keyed_pipeline_from_eviction() {
    let keyed = KeyedPipeline::<u32>::new(database(1), 2).unwrap();
    let service = Service::default();
    service.time_out(&keyed.get(&0)).await;

    for key in 1..4 {
        assert_eq!(probe(&keyed.get(&key)).await, Ok(7));
    }
    assert_eq!(expect_rejected(probe(&keyed.get(&0)).await).reason, full(1));
}

#[tokio::test(start_paused = true)]
async fn thread_keeps_its_permit_across_a_reload() {
    let registry = Registry::new();
    let service = Service::default();
    let pipeline = registry.insert(database(2)).unwrap();
    let mut call = pin!(pipeline.call_blocking(service.operation()));
    service.run(call.as_mut(), 1).await;
    registry.update(database(1)).unwrap();
    advance(ms(100)).await;
    expect_rejected(call.await);
    assert_eq!(expect_rejected(probe(&pipeline).await).reason, full(1));

    drop(service);
    wait_until(|| in_use(&pipeline) == 0).await;
}

#[test]
fn attempt_canceled_while_it_waits_for_a_thread_never_runs() {
    single_thread_pool().block_on(async {
        let pipeline = database(2).build().unwrap();
        let service = Service::default();
        let busy = spawn_blocking(service.operation());

        let runs = Arc::new(AtomicUsize::new(0));
        let call = || {
            let runs = Arc::clone(&runs);
            let count = move || ServiceResult::Ok(runs.fetch_add(1, Ordering::SeqCst) as u32);
            Box::pin(pipeline.call_blocking(count))
        };
        let mut dropped = call();
        let mut timed_out = call();
        service.run(dropped.as_mut(), 1).await;

        service.run(timed_out.as_mut(), 1).await;
        drop(dropped);
        advance(ms(100)).await;
        assert_eq!(expect_rejected(timed_out.await).outcome(), Outcome::Refused);
        assert_eq!(in_use(&pipeline), 2);

        drop((service, busy));
        wait_until(|| in_use(&pipeline) == 0).await;
        assert_eq!(runs.load(Ordering::SeqCst), 0);
    });
}

#[tokio::test(start_paused = true)]
async fn operation_sees_the_earliest_deadline() {
    let pipeline = database(1).build().unwrap();
    let read = || Ok::<_, ()>(Deadline::current());
    let seen = pipeline.call_blocking(read).await;
    assert_eq!(seen, Ok(Some(Deadline::after(ms(100)))));

    let caller = Deadline::after(ms(30));
    let seen = caller.scope(pipeline.call_blocking(read)).await;
    assert_eq!(seen, Ok(Some(caller)));

    let call = pipeline.call_builder().timeout(ms(20));
    let seen = call.call_blocking(read).await;
    assert_eq!(seen, Ok(Some(Deadline::after(ms(20)))));
}

#[tokio::test(start_paused = true)]
async fn panic_reaches_the_caller_and_releases_the_permit() {
    let pipeline = database(1).build().unwrap();
    let caller = pipeline.clone();
    let operation = || -> ServiceResult { std::panic::panic_any(7_u8) };
    let task = tokio::spawn(async move { caller.call_blocking(operation).await });
    let payload = task.await.unwrap_err().into_panic();
    assert_eq!(
        (payload.downcast_ref(), in_use(&pipeline)),
        (Some(&7_u8), 0)
    );
}

#[test]
fn call_after_runtime_shutdown_is_refused() {
    let handle = single_thread_pool().handle().clone();
    let pipeline = Pipeline::builder("db")
        .timeout(ms(1_000))
        .retry(retry())
        .non_idempotent()
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(1));
    let pipeline = limited(pipeline, 1).build().unwrap();
    let rejected = expect_rejected(handle.block_on(probe(&pipeline)));
    assert_eq!(rejected.reason, RejectReason::RuntimeShutdown);
    assert_eq!(rejected.outcome(), Outcome::Refused);
    assert_eq!(pipeline.call_sync(|| ServiceResult::Ok(7)), Ok(7));
}

#[tokio::test(start_paused = true)]
async fn shutdown_while_another_hedged_attempt_runs_has_an_unknown_outcome() {
    let pipeline = hedged(2);
    let service = Service::default();
    let mut call = pin!(pipeline.call_blocking(service.operation()));
    service.run(call.as_mut(), 1).await;
    advance(ms(50)).await;

    let stopped = std::thread::spawn(|| single_thread_pool().handle().clone());
    let stopped = stopped.join().unwrap();
    let _context = stopped.enter();
    let rejected = expect_rejected(call.await);
    assert_eq!(rejected.reason, RejectReason::RuntimeShutdown);
    assert_eq!(
        (rejected.outcome(), in_use(&pipeline)),
        (Outcome::Unknown, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn classifier_decides_which_results_are_retried() {
    let pipeline = Pipeline::builder("db")
        .non_idempotent()
        .retry(retry())
        .build()
        .unwrap();
    let attempts = AtomicUsize::new(0);
    let operation = move || match attempts.fetch_add(1, Ordering::SeqCst) {
        0 => Err("busy"),
        _ => Err("syntax"),
    };

    let task = tokio::spawn(async move {
        let classify = |result: &ServiceResult| match result {
            Err("busy") => Classification::Refused,
            _ => Classification::Ignored,
        };
        let call = pipeline.call_builder().classify(classify);
        call.call_blocking(operation).await
    });

    let result = task.await.unwrap();
    assert_eq!(result, Err(CallError::Inner("syntax", Outcome::Done, None)));
}

#[tokio::test]
async fn failed_blocking_attempt_is_hedged_at_once() {
    use std::sync::atomic::{AtomicBool, Ordering};

    let builder = Pipeline::builder("db").hedge(HedgeConfig::delay(ms(3_600_000)));
    let pipeline = builder.idempotent().build().unwrap();

    let fails_once = || {
        let has_failed = AtomicBool::new(false);
        move || {
            has_failed
                .swap(true, Ordering::Relaxed)
                .then_some(7)
                .ok_or("down")
        }
    };
    assert_eq!(pipeline.call_blocking(fails_once()).await, Ok(7));
    assert_eq!(pipeline.call_sync(fails_once()), Ok(7));
}
