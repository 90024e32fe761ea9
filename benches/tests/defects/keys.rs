//! Memory growth of per-key breakers, and allocations per call through stacked policies (F9).

use std::time::Duration;

use allocation_counter::measure;
use futures::FutureExt as _;
use greenroom_resilience::pipeline::KeyedPipeline;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use layered::{Execute, Service as _, Stack as _};
use seatbelt::breaker::BreakerId;
use seatbelt::{RecoveryInfo, ResilienceContext};
use tick::Clock;
use tower::{Layer as _, Service as _, service_fn};

use crate::support::{ServiceDown, echo};

const KEYS: u64 = 2_000;
const CAPACITY: usize = 100;

macro_rules! breaker {
    ($context:expr) => {
        seatbelt::breaker::Breaker::layer("breaker", &$context)
            .recovery_with(|_, _| RecoveryInfo::never())
            .rejected_input(|_, _| Err(ServiceDown))
    };
}

#[test]
fn seatbelt_never_evicts_per_key_breakers() {
    let clock = tick::ClockControl::new();
    let context = ResilienceContext::new(clock.to_clock());
    let service = (
        breaker!(context).breaker_id(|key: &u64| BreakerId::from(*key)),
        Execute::new(async |key: u64| Ok::<_, ServiceDown>(key)),
    )
        .into_service();
    let call = |key| {
        assert_eq!(service.execute(key).now_or_never(), Some(Ok(key)));
        clock.advance(Duration::from_secs(3_600));
    };
    let mut next = 0_u64;
    let mut add_keys = || {
        let retained = measure(|| (next..next + KEYS).for_each(call)).bytes_current;
        next += KEYS;
        retained
    };
    let (first, second, third) = (add_keys(), add_keys(), add_keys());
    let min_retained = KEYS as i64 * 100;
    assert!(first > min_retained && second > min_retained && third > min_retained);
}

#[tokio::test(start_paused = true)]
async fn greenroom_bounds_per_key_pipelines_by_capacity() {
    let template =
        Pipeline::builder("each").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let keys = KeyedPipeline::<u64>::new(template, CAPACITY).expect("the config is valid");
    let call = |key| {
        let pipeline = keys.get(&key);
        let result = pipeline.call(|| async { Ok::<_, ServiceDown>(key) });
        assert_eq!(result.now_or_never(), Some(Ok(key)));
    };
    (0..KEYS).for_each(call);
    let later = measure(|| (KEYS..10 * KEYS).for_each(call));
    assert_eq!(keys.len(), CAPACITY);
    let bytes_per_key = later.bytes_total / (9 * KEYS);
    assert!(
        later.bytes_current.unsigned_abs() <= bytes_per_key,
        "{later:?}"
    );
}

#[test]
fn seatbelt_boxes_a_call_once_for_each_tower_layer() {
    let context = ResilienceContext::new(Clock::new_frozen());
    let timeout = seatbelt::timeout::Timeout::layer("timeout", &context)
        .timeout_error(|_| ServiceDown)
        .timeout(Duration::from_secs(5));
    let inner = service_fn(echo);
    let mut one_layer = breaker!(context).layer(inner);
    let mut two_layers = layered::Layer::layer(&timeout, breaker!(context).layer(inner));
    let assert_ok = |result: Option<_>| assert_eq!(result, Some(Ok(1)));
    assert_ok(one_layer.call(Ok(1)).now_or_never());
    assert_ok(two_layers.call(Ok(1)).now_or_never());
    let one_layer = measure(|| assert_ok(one_layer.call(Ok(1)).now_or_never()));
    let two_layers = measure(|| assert_ok(two_layers.call(Ok(1)).now_or_never()));
    assert!(one_layer.count_total >= 1, "{one_layer:?}");
    assert!(
        two_layers.count_total > one_layer.count_total,
        "{two_layers:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn greenroom_boxes_nothing_in_a_tower_layer_of_several_policies() {
    let pipeline = Pipeline::builder("layer")
        .timeout(Duration::from_secs(5))
        .retry(RetryConfig::constant(Duration::from_millis(50)))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .idempotent();
    let layer = pipeline.build().expect("the config is valid").layer();
    let mut service = layer.layer(service_fn(echo));
    let allocated = measure(|| {
        for _ in 0..100 {
            assert_eq!(service.call(Ok(1)).now_or_never(), Some(Ok(1)));
        }
    });
    assert_eq!(allocated.count_total, 0, "{allocated:?}");
}
