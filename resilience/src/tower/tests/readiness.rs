//! Tests for `poll_ready`: no unused capacity stays reserved, and only ready services are called.

use super::*;

/// A service with controllable readiness that panics if it is called without a successful
/// `poll_ready`. Each clone must be polled separately.
#[derive(Debug)]
struct StrictService {
    readiness: Rc<Cell<Readiness>>,
    polled_ready: bool,
    calls: Rc<Cell<u32>>,
}

#[derive(Debug, Clone, Copy)]
enum Readiness {
    Ready,
    Never,
    /// `poll_ready` fails once and then succeeds.
    FailsOnce,
}

fn strict_service(readiness: Readiness) -> StrictService {
    StrictService {
        readiness: Rc::new(Cell::new(readiness)),
        polled_ready: false,
        calls: Rc::default(),
    }
}

impl Clone for StrictService {
    fn clone(&self) -> Self {
        Self {
            readiness: Rc::clone(&self.readiness),
            polled_ready: false,
            calls: Rc::clone(&self.calls),
        }
    }
}

impl Service<u32> for StrictService {
    type Response = u32;
    type Error = &'static str;
    type Future = Ready<ServiceResult>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), &'static str>> {
        match self.readiness.get() {
            Readiness::Ready => {
                self.polled_ready = true;
                Poll::Ready(Ok(()))
            }
            Readiness::Never => Poll::Pending,
            Readiness::FailsOnce => {
                self.readiness.set(Readiness::Ready);
                Poll::Ready(Err("no connection"))
            }
        }
    }

    fn call(&mut self, request: u32) -> Ready<ServiceResult> {
        assert!(
            std::mem::take(&mut self.polled_ready),
            "called without being ready"
        );

        self.calls.set(self.calls.get() + 1);
        ready(if self.calls.get() < 3 {
            Err("busy")
        } else {
            Ok(request)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_polls_its_own_clone_for_readiness() {
    let inner = strict_service(Readiness::Ready);
    let layer = build(retrying())
        .layer()
        .classify(classify_errors_as_refused);
    let mut service = ServiceBuilder::new().layer(layer).service(inner);

    // The outer service is always ready, so it can be called without `poll_ready`.
    assert_eq!(
        service.call(7).await,
        Ok(7),
        "the third attempt should succeed"
    );
}

#[tokio::test(start_paused = true)]
async fn never_ready_service_times_out_as_refused() {
    let inner = strict_service(Readiness::Never);
    let calls = Rc::clone(&inner.calls);
    let pipeline = retrying().attempt_timeout(ms(50)).non_idempotent();
    let service = ServiceBuilder::new()
        .layer(build(pipeline).layer().once())
        .service(inner);
    let start = Instant::now();
    let rejected = expect_rejected(service.oneshot(7).await);
    assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(50)));
    assert_eq!(
        rejected.outcome(),
        Outcome::Refused,
        "the request was not sent"
    );

    // The unsent request is reclaimed after each attempt, so it is retried without being cloned.
    assert_eq!(rejected.attempts, 3);
    assert_eq!(
        (start.elapsed(), calls.get()),
        (ms(50 + 10 + 50 + 10 + 50), 0)
    );
}

#[tokio::test(start_paused = true)]
async fn readiness_error_is_treated_as_refused() {
    let inner = strict_service(Readiness::FailsOnce);
    inner.calls.set(9);
    let layer = build(retrying()).layer().once();
    let service = ServiceBuilder::new().layer(layer).service(inner.clone());
    assert_eq!(
        service.clone().oneshot(7).await,
        Ok(7),
        "the second attempt should succeed"
    );

    inner.readiness.set(Readiness::FailsOnce);
    let plain_layer = build(Pipeline::builder("shop")).layer();
    let service = ServiceBuilder::new().layer(plain_layer).service(inner);
    let error = service.oneshot(7).await;
    assert_eq!(
        error,
        Err(CallError::Inner("no connection", Outcome::Refused, None))
    );
}

/// Wraps a service with tower's `ConcurrencyLimit` of one, which reserves its permit in
/// `poll_ready`.
fn limited_service<K, Q, R>(
    layer: PipelineLayer<K, Q, R>,
) -> PipelineService<
    ConcurrencyLimit<impl Service<Duration, Response = u32, Error = &'static str> + Clone>,
    K,
    Q,
    R,
>
where
    PipelineLayer<K, Q, R>: Clone,
    K: Clone,
    Q: Clone,
    R: Clone,
{
    let slow = service_fn(async |duration| {
        sleep(duration).await;
        ServiceResult::Ok(7)
    });
    ServiceBuilder::new()
        .layer(layer)
        .concurrency_limit(1)
        .service(slow)
}

#[tokio::test(start_paused = true)]
async fn poll_ready_without_call_reserves_nothing() {
    let service = limited_service(build(Pipeline::builder("shop").timeout(ms(100))).layer());
    let mut idle = Vec::new();
    for _ in 0..10 {
        let mut clone = service.clone();
        clone.ready().await.expect("the service is always ready");
        idle.push(clone);
    }

    assert_eq!(service.clone().oneshot(ms(5)).await, Ok(7));
    let unpolled = idle.pop().map(|mut service| service.call(ms(5)));
    assert_eq!(
        service.oneshot(ms(5)).await,
        Ok(7),
        "an unpolled future should reserve nothing"
    );

    drop(unpolled);
}

#[tokio::test(start_paused = true)]
async fn call_dropped_while_awaiting_readiness_releases_reservation() {
    let service = limited_service(build(Pipeline::builder("shop")).layer());
    let mut first = Box::pin(service.clone().oneshot(ms(50)));
    assert!(poll!(&mut first).is_pending());

    let mut second = Box::pin(service.clone().oneshot(ms(50)));
    let mut third = Box::pin(service.oneshot(ms(50)));
    assert!(poll!(&mut second).is_pending());
    assert!(poll!(&mut third).is_pending());

    drop(first);
    drop(second);
    assert_eq!(third.await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn unready_attempt_holds_no_reservation_during_backoff() {
    let retry = RetryConfig::constant(ms(100))
        .jitter(Jitter::None)
        .no_budget();
    let pipeline = Pipeline::builder("shop")
        .retry(retry)
        .attempt_timeout(ms(20))
        .non_idempotent();

    let service = limited_service(build(pipeline).layer());
    let other = inner_service(&service);
    let mut busy = Box::pin(other.clone().oneshot(ms(30)));
    assert!(
        poll!(&mut busy).is_pending(),
        "the call should hold the only permit for 30 ms"
    );

    let mut waiting = Box::pin(service.oneshot(ms(5)));
    assert!(poll!(&mut waiting).is_pending());

    advance(ms(20)).await;
    assert!(
        poll!(&mut waiting).is_pending(),
        "the call should be in backoff after its first attempt"
    );

    advance(ms(10)).await;
    assert_eq!(busy.await, Ok(7));

    // The permit is now free, and is not reserved for the call that is backing off.
    let mut next = Box::pin(other.oneshot(ms(5)));
    assert!(poll!(&mut next).is_pending());

    advance(ms(5)).await;
    assert_eq!(poll!(&mut next), Poll::Ready(Ok(7)));
    assert_eq!(waiting.await, Ok(7), "the second attempt should succeed");
}

fn inner_service<S: Clone, K, Q, R>(service: &PipelineService<S, K, Q, R>) -> S {
    service.inner.clone()
}
