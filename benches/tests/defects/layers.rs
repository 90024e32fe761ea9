//! How policies compose with each other and with tower services (F5, F7).

use std::convert::Infallible;
use std::time::Duration;

use greenroom_resilience::pipeline::CallError;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use tower::util::ServiceFn;
use tower::{Layer as _, Service, service_fn};
use tower_resilience::bulkhead::BulkheadServiceError;
use tower_resilience::circuitbreaker::{CircuitBreaker, CircuitBreakerError, CircuitBreakerLayer};
use tower_resilience::core::{ResilienceError, error::IntoResilienceError};
use tower_resilience::fallback::FallbackError;
use tower_resilience::hedge::HedgeError;
use tower_resilience::retry::{Retry as TowerRetry, RetryLayer};

use crate::support::{ServiceDown, call_when_ready, echo, implements};

type Request = Result<u32, ServiceDown>;
type Inner = ServiceFn<fn(Request) -> std::future::Ready<Result<u32, ServiceDown>>>;

fn inner() -> Inner {
    service_fn(std::future::ready)
}

#[test]
fn tower_resilience_unified_error_omits_fallback_and_hedge() {
    type Unified = ResilienceError<ServiceDown>;
    assert!(implements!(BulkheadServiceError<Unified>: IntoResilienceError<ServiceDown>));
    assert!(implements!(CircuitBreakerError<Unified>: IntoResilienceError<ServiceDown>));
    assert!(!implements!(FallbackError<Unified>: IntoResilienceError<ServiceDown>));
    assert!(!implements!(HedgeError<Unified>: IntoResilienceError<ServiceDown>));
}

#[tokio::test(start_paused = true)]
async fn greenroom_has_one_error_type_for_all_policies() {
    let plain: Result<u32, CallError<ServiceDown>> =
        pipeline().call(|| echo(Err(ServiceDown))).await;
    let with_fallback: Result<u32, CallError<ServiceDown>> = pipeline()
        .call_builder()
        .fallback_value(7)
        .call(|| echo(Err(ServiceDown)))
        .await;
    assert!(
        matches!(plain, Err(CallError::Inner(ServiceDown, _))),
        "{plain:?}"
    );
    assert_eq!(with_fallback, Ok(7));
}

#[tokio::test]
async fn tower_resilience_does_not_share_a_breaker_between_services() {
    let layer = CircuitBreakerLayer::builder()
        .consecutive_failures(1)
        .build()
        .expect("the config is valid");
    // Routers apply the layer again for each connection.
    for _ in 0..10 {
        let mut breaker = layer.layer(inner());
        let result = call_when_ready(&mut breaker, Err(ServiceDown)).await;
        assert!(
            matches!(result, Err(CircuitBreakerError::Inner(ServiceDown))),
            "each new service should start with a closed breaker"
        );
        assert!(breaker.is_open());
    }
}

#[tokio::test(start_paused = true)]
async fn greenroom_shares_one_breaker_between_services_of_a_layer() {
    let pipeline =
        Pipeline::builder("one").circuit_breaker(CircuitBreakerConfig::consecutive_failures(1));
    let layer = pipeline.build().expect("the config is valid").layer();
    let result = call_when_ready(&mut layer.layer(inner()), Err(ServiceDown)).await;
    assert!(matches!(result, Err(CallError::Inner(ServiceDown, _))));
    let result = call_when_ready(&mut layer.layer(inner()), Err(ServiceDown)).await;
    assert!(
        matches!(result, Err(CallError::Rejected(..))),
        "should be open"
    );
}

#[test]
fn tower_resilience_retry_over_breaker_does_not_implement_service() {
    let breaker = CircuitBreakerLayer::builder()
        .build()
        .expect("the config is valid");
    let retry = RetryLayer::<Request, u32, ServiceDown>::builder().build();
    // This compiles, but the result is not a `Service`: the retry expects a different error type.
    let layered: TowerRetry<CircuitBreaker<Inner, _>, Request, u32, ServiceDown> =
        retry.layer(breaker.layer(inner()));
    drop(layered);
    type OverService = TowerRetry<Inner, Request, u32, ServiceDown>;
    type OverBreaker = TowerRetry<CircuitBreaker<Inner, Default>, Request, u32, ServiceDown>;
    type Default = tower_resilience::circuitbreaker::DefaultClassifier;
    assert!(implements!(OverService: Service<Request>));
    assert!(!implements!(OverBreaker: Service<Request>));
}

#[tokio::test(start_paused = true)]
async fn greenroom_retry_over_breaker_accepts_any_service_error() {
    let layer = pipeline().layer();
    let result = call_when_ready(&mut layer.layer(inner()), Ok(1)).await;
    assert_eq!(result, Ok::<_, CallError<ServiceDown>>(1));
    let other = service_fn(async |request: u32| Ok::<_, Infallible>(request));
    let result = call_when_ready(&mut layer.layer(other), 2_u32).await;
    assert_eq!(result, Ok::<_, CallError<Infallible>>(2));
}

fn pipeline() -> Pipeline {
    Pipeline::builder("any")
        .retry(RetryConfig::constant(Duration::from_millis(50)))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .idempotent()
        .build()
        .expect("the config is valid")
}
