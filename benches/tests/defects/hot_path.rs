//! Allocations per call through a closed breaker that has no listeners (F4).

use allocation_counter::{AllocationInfo, measure};
use futures::FutureExt as _;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use tower::{Layer as _, Service as _, service_fn};
use tower_resilience::circuitbreaker::CircuitBreakerLayer;

use crate::support::ServiceDown;

const CALLS: u64 = 100;
const NAME_LEN: usize = 10_000;

/// Counts allocations up to the call of the inner service, which never responds. The response path
/// is excluded because its metrics, enabled for another test, also allocate.
fn tower_resilience(name_len: usize) -> AllocationInfo {
    let layer = CircuitBreakerLayer::builder()
        .name("n".repeat(name_len))
        .build()
        .expect("the config is valid");
    let service = service_fn(|_: u32| std::future::pending::<Result<u32, ServiceDown>>());
    let mut breaker = layer.layer(service);
    measure(|| {
        for request in 0..CALLS as u32 {
            assert!(breaker.call(request).now_or_never().is_none());
        }
    })
}

#[test]
fn tower_resilience_boxes_calls_and_clones_name_without_listeners() {
    tower_resilience(1); // Warm up to exclude one-time allocations.
    let (short, long) = (tower_resilience(1), tower_resilience(1 + NAME_LEN));
    assert!(
        short.count_total >= 2 * CALLS,
        "expected a boxed future and a name per call: {short:?}"
    );
    let name_bytes = long.bytes_total - short.bytes_total;
    assert_eq!(
        name_bytes,
        CALLS * NAME_LEN as u64,
        "expected one copy of the name per call"
    );
}

#[tokio::test(start_paused = true)]
async fn greenroom_does_not_allocate_on_the_hot_path() {
    let name = "n".repeat(NAME_LEN);
    let pipeline =
        Pipeline::builder(&name).circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let pipeline = pipeline.build().expect("the config is valid");
    let allocated = measure(|| {
        for request in 0..CALLS {
            let call = pipeline.call(|| async { Ok::<_, ServiceDown>(request) });
            assert_eq!(call.now_or_never(), Some(Ok(request)));
            let pending_call = pipeline.call(std::future::pending::<Result<u32, ServiceDown>>);
            assert!(pending_call.now_or_never().is_none());
        }
    });
    assert_eq!(allocated.count_total, 0, "{allocated:?}");
}
