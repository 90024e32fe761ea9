//! What a call through a closed breaker allocates, to which nobody listens (F4).

use allocation_counter::{AllocationInfo, measure};
use futures::FutureExt as _;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline};
use tower::{Layer as _, Service as _, service_fn};
use tower_resilience::circuitbreaker::CircuitBreakerLayer;

use crate::support::ServiceDown;

const CALLS: u64 = 100;
const NAME_LEN: usize = 10_000;

/// What it takes to come as far as the service, which never answers: what follows is not counted,
/// since metrics, which another test here reads, would allocate too.
fn tower_resilience(name_len: usize) -> AllocationInfo {
    let layer = CircuitBreakerLayer::builder()
        .name("n".repeat(name_len))
        .build()
        .expect("sound settings");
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
    tower_resilience(1); // what is allocated once
    let (short, long) = (tower_resilience(1), tower_resilience(1 + NAME_LEN));
    assert!(
        short.count_total >= 2 * CALLS,
        "a box and a name: {short:?}"
    );
    let name_bytes = long.bytes_total - short.bytes_total;
    assert_eq!(
        name_bytes,
        CALLS * NAME_LEN as u64,
        "a copy of the name a call"
    );
}

#[tokio::test(start_paused = true)]
async fn greenroom_does_not_allocate_on_the_hot_path() {
    let name = "n".repeat(NAME_LEN);
    let pipeline =
        Pipeline::builder(&name).circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let pipeline = pipeline.build().expect("sound settings");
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
