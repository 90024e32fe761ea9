//! Tests for the sharing of policy state among services, clones and closures.

use super::*;
use crate::{AdaptiveLimiterConfig, HedgeConfig, LoadShedderConfig, ThrottleConfig};

/// Returns a service that fails if the request is `true`, and otherwise responds with 7.
fn service() -> impl Service<bool, Response = u32, Error = &'static str> + Clone {
    service_fn(async |should_fail: bool| if should_fail { Err("down") } else { Ok(7) })
}

#[tokio::test(start_paused = true)]
async fn services_from_one_layer_share_a_breaker() {
    let breaker = CircuitBreakerConfig::consecutive_failures(4).open_duration(ms(1_000));
    let layer = breaker.layer("breaker").expect("the policies are valid");
    let services: Vec<_> = (0..8)
        .map(|_| {
            ServiceBuilder::new()
                .layer(layer.clone())
                .service(service())
        })
        .collect();

    for service in &services[..4] {
        let result = service.clone().oneshot(true).await;
        assert_eq!(
            result,
            Err(CallError::Inner("down", Outcome::Unknown, None))
        );
    }

    for service in &services {
        let rejected = expect_rejected(service.clone().oneshot(false).await);
        assert_eq!(rejected.reason.policy(), "circuit_breaker");
    }

    advance(ms(1_000)).await;
    assert_eq!(services[7].clone().oneshot(false).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn clones_share_bulkhead_and_rate_limit() {
    let bulkhead = BulkheadConfig::max_concurrent_calls(2)
        .layer("bulkhead")
        .expect("the policies are valid");
    let stuck = service_fn(|()| pending::<ServiceResult>());
    let guarded = ServiceBuilder::new().layer(bulkhead).service(stuck);
    let mut held: Vec<_> = (0..3)
        .map(|_| Box::pin(guarded.clone().oneshot(())))
        .collect();
    assert!(poll!(&mut held[0]).is_pending() && poll!(&mut held[1]).is_pending());
    assert_eq!(
        expect_rejected(held.pop().expect("three calls were created").await)
            .reason
            .policy(),
        "bulkhead"
    );

    let rate = RateLimiterConfig::per_second(5)
        .burst(5)
        .layer("rate")
        .expect("the policies are valid");

    let limited = ServiceBuilder::new().layer(rate).service(service());
    let mut admitted = 0;
    for _ in 0..1_500 {
        admitted += u32::from(limited.clone().oneshot(false).await.is_ok());
    }

    assert_eq!(admitted, 5, "all clones should share one limit");
}

#[tokio::test(start_paused = true)]
async fn closures_and_services_share_pipeline_state() {
    let pipeline =
        build(Pipeline::builder("shop").circuit_breaker(
            CircuitBreakerConfig::consecutive_failures(2).open_duration(ms(1_000)),
        ));
    let service = ServiceBuilder::new()
        .layer(pipeline.layer())
        .service(service());
    let by_closure = pipeline.call(|| async { ServiceResult::Err("down") }).await;
    let by_service = service.clone().oneshot(true).await;
    assert_eq!(by_closure, by_service);

    for rejected in [
        expect_rejected(pipeline.call(|| async { ServiceResult::Ok(7) }).await),
        expect_rejected(service.clone().oneshot(false).await),
    ] {
        assert_eq!(rejected.pipeline(), "shop");
        assert_eq!(rejected.reason.policy(), "circuit_breaker");
    }

    advance(ms(1_000)).await;
    assert_eq!(service.oneshot(false).await, Ok(7));
}

#[test]
fn layer_of_invalid_policy_fails_validation() {
    let error = BulkheadConfig::max_concurrent_calls(0)
        .layer("bulkhead")
        .map(drop)
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "invalid setting `bulkhead.max_concurrent_calls`: must be at least 1"
    );
    assert!(
        RetryConfig::constant(ms(1))
            .max_attempts(0)
            .layer("never")
            .is_err()
    );
    assert!(
        CircuitBreakerConfig::failure_rate(0.0)
            .layer("never")
            .is_err()
    );
    assert!(RateLimiterConfig::per_second(0).layer("never").is_err());
}

#[tokio::test(start_paused = true)]
async fn overload_policies_work_as_layers() {
    let full = || LoadShedderConfig::in_flight(1);
    let stuck = || service_fn(|_: bool| pending::<ServiceResult>());
    let limit = AdaptiveLimiterConfig::aimd()
        .limit_range(1..=1)
        .initial_limit(1);
    let layers = [
        full().layer("shed").expect("the policies are valid"),
        limit.layer("limit").expect("the policies are valid"),
    ];

    for (layer, policy) in layers
        .into_iter()
        .zip(["load_shed", "adaptive_concurrency"])
    {
        let service = ServiceBuilder::new().layer(layer).service(stuck());
        let mut held = Box::pin(service.clone().oneshot(true));
        assert!(poll!(&mut held).is_pending());

        let rejected = expect_rejected(service.clone().oneshot(true).await);
        assert_eq!(rejected.reason.policy(), policy);

        drop(held);
        assert!(
            poll!(Box::pin(service.oneshot(true))).is_pending(),
            "the permit should be released"
        );
    }

    let throttle = ThrottleConfig::default()
        .layer("throttle")
        .expect("the policies are valid");
    let service = ServiceBuilder::new().layer(throttle).service(service());
    let mut throttled = 0;

    for _ in 0..1_000 {
        if let Err(CallError::Rejected(rejected, _)) = service.clone().oneshot(true).await {
            assert_eq!(rejected.reason.policy(), "throttle");
            throttled += 1;
        }
    }

    assert!(throttled > 900, "{throttled}");
}

#[tokio::test(start_paused = true)]
async fn hedge_layer_hedges_only_idempotent_requests() {
    for (idempotent, expected_calls) in [(true, 2), (false, 1)] {
        let layer = HedgeConfig::delay(ms(20))
            .layer("hedge")
            .expect("the policies are valid");
        let layer = layer.options(move |_: &bool| match idempotent {
            true => CallOptions::new().idempotent(),
            false => CallOptions::new(),
        });

        let calls = Rc::new(Cell::new(0));
        let counted = Rc::clone(&calls);
        let slow = service_fn(move |_: bool| {
            counted.set(counted.get() + 1);
            async {
                sleep(ms(50)).await;
                ServiceResult::Ok(7)
            }
        });

        let service = ServiceBuilder::new().layer(layer).service(slow);
        assert_eq!(service.oneshot(true).await, Ok(7));
        assert_eq!(calls.get(), expected_calls, "idempotent: {idempotent}");
    }
}

#[tokio::test(start_paused = true)]
async fn hedge_layer_sends_a_failed_request_again_at_once() {
    for hedge in [HedgeConfig::delay(ms(20)), HedgeConfig::quantile(0.9)] {
        let layer = hedge.layer("hedge").expect("the policies are valid");
        let layer = layer.options(|_: &bool| CallOptions::new().idempotent());
        let calls = Cell::new(0);
        let start = Instant::now();
        let flaky = service_fn(|_: bool| {
            let is_first = calls.replace(calls.get() + 1) == 0;
            ready(if is_first { Err("down") } else { Ok(7) })
        });
        let service = ServiceBuilder::new().layer(layer).service(flaky);
        assert_eq!(service.oneshot(true).await, Ok(7));
        assert_eq!((calls.get(), start.elapsed()), (2, ms(0)));
    }
}
