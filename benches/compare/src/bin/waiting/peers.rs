//! The other libraries, set up as in `compare`.

use std::future::{Ready, ready};
use std::num::NonZero;
use std::sync::Arc;

use governor::{Quota, RateLimiter};
use greenroom_benches::BoxError;
use layered::{Execute, Stack as _};
use recloser::{AsyncRecloser, Recloser};
use seatbelt::{RecoveryInfo, ResilienceContext};
use tower::{ServiceExt as _, service_fn};
use tower_resilience::bulkhead::BulkheadLayer;
use tower_resilience::circuitbreaker::CircuitBreakerLayer;
use tower_resilience::ratelimiter::RateLimiterLayer;
use tower_resilience::timelimiter::TimeLimiterLayer;

use crate::harness::{CONCURRENCY, Contender, Echo, Load, RATE, ServiceDown, TIMEOUT, measure};

type CallResult = Result<u64, ServiceDown>;

pub const NO_POLICY: Contender = |load| {
    Box::pin(async move {
        let echo = Echo::start(load);
        measure(load, |calls| {
            let echo = echo.clone();
            calls.repeat(async move |value| echo.call(value).await)
        })
        .await
    })
};

/// A contender that applies the tower layer `$layer`. Its service's type cannot be named.
macro_rules! tower_layer {
    ($layer:expr) => {
        |load| {
            Box::pin(async move {
                let echo = Echo::start(load);
                let service = service_fn(move |value| echo.call(value));
                let service = tower::Layer::layer(&$layer, service);

                measure(load, move |calls| {
                    let mut service = service.clone();
                    calls.repeat(async move |value| {
                        tower::Service::call(service.ready().await?, value).await
                    })
                })
                .await
            })
        }
    };
}

/// Likewise for seatbelt's layers, outermost first.
macro_rules! seatbelt_layers {
    ($($layer:ident),+) => {
        |load| {
            Box::pin(async move {
                let context = ResilienceContext::new(tick::Clock::new_tokio());
                let echo = Echo::start(load);
                let service = Execute::new(move |value| echo.call(value));
                let stack = ($(seatbelt_layer!($layer, context),)+ service);
                let service = Arc::new(stack.into_service());

                measure(load, |calls| {
                    let service = Arc::clone(&service);
                    calls.repeat(async move |value| {
                        layered::Service::execute(&*service, value).await
                    })
                })
                .await
            })
        }
    };
}

macro_rules! seatbelt_layer {
    (breaker, $context:expr) => {
        seatbelt::breaker::Breaker::layer("breaker", &$context)
            .recovery_with(|result, _| recovery(result))
            .rejected_input(|_, _| Err(ServiceDown))
    };
    (retry, $context:expr) => {
        seatbelt::retry::Retry::layer("retry", &$context)
            .clone_input()
            .recovery_with(|result, _| recovery(result))
    };
    (timeout, $context:expr) => {
        seatbelt::timeout::Timeout::layer("timeout", &$context)
            .timeout_output(|_| Err(ServiceDown))
            .timeout(TIMEOUT)
    };
}

/// Returns the libraries that have `policy`.
pub fn of(policy: &str) -> Vec<(&'static str, Contender)> {
    match policy {
        "breaker" => vec![
            ("recloser", |load| Box::pin(with_recloser(load))),
            ("seatbelt", seatbelt_layers!(breaker)),
            (
                "tower_resilience",
                tower_layer!(CircuitBreakerLayer::builder().build()?),
            ),
        ],
        "bulkhead" => vec![
            (
                "tower",
                tower_layer!(tower::limit::ConcurrencyLimitLayer::new(CONCURRENCY)),
            ),
            (
                "tower_resilience",
                tower_layer!(
                    BulkheadLayer::builder()
                        .max_concurrent_calls(CONCURRENCY)
                        .build()?
                ),
            ),
        ],
        "timeout" => vec![
            ("seatbelt", seatbelt_layers!(timeout)),
            (
                "tower",
                tower_layer!(tower::timeout::TimeoutLayer::new(TIMEOUT)),
            ),
            (
                "tower_resilience",
                tower_layer!(
                    TimeLimiterLayer::builder()
                        .timeout_duration(TIMEOUT)
                        .build()
                ),
            ),
        ],
        "retry" => vec![
            ("seatbelt", seatbelt_layers!(retry)),
            (
                "tower",
                tower_layer!(tower::retry::RetryLayer::new(Retries(2))),
            ),
        ],
        "rate_limit" => vec![
            ("governor", |load| Box::pin(with_governor(load))),
            (
                "tower_resilience",
                tower_layer!(RateLimiterLayer::per_second(RATE as usize).build()?),
            ),
        ],
        "pipeline5" => vec![("seatbelt", seatbelt_layers!(retry, breaker, timeout))],
        other => unreachable!("`{other}` is not in `pipelines::ALL`"),
    }
}

fn recovery(result: &CallResult) -> RecoveryInfo {
    match result {
        Ok(_) => RecoveryInfo::never(),
        Err(ServiceDown) => RecoveryInfo::retry(),
    }
}

/// tower's retry policy, as the number of retries that are left.
#[derive(Clone)]
struct Retries(u32);

impl tower::retry::Policy<u64, u64, ServiceDown> for Retries {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut u64, result: &mut CallResult) -> Option<Ready<()>> {
        self.0 = result.err().and(self.0.checked_sub(1))?;
        Some(ready(()))
    }

    fn clone_request(&mut self, request: &u64) -> Option<u64> {
        Some(*request)
    }
}

async fn with_recloser(load: Load) -> Result<f64, BoxError> {
    let breaker = Recloser::custom().error_rate(0.5).closed_len(100).build();
    let (breaker, echo) = (Arc::new(AsyncRecloser::from(breaker)), Echo::start(load));

    measure(load, |calls| {
        let (breaker, echo) = (Arc::clone(&breaker), echo.clone());
        calls.repeat(async move |value| {
            breaker
                .call(echo.call(value))
                .await
                .map_err(|_| ServiceDown)
        })
    })
    .await
}

async fn with_governor(load: Load) -> Result<f64, BoxError> {
    let quota = Quota::per_second(NonZero::new(RATE).expect("it is not zero"));
    let (limiter, echo) = (Arc::new(RateLimiter::direct(quota)), Echo::start(load));

    measure(load, |calls| {
        let (limiter, echo) = (Arc::clone(&limiter), echo.clone());
        calls.repeat(async move |value| {
            limiter.check().map_err(|_| ServiceDown)?;
            echo.call(value).await
        })
    })
    .await
}
