//! Whether user callbacks run while the breaker's lock is held (F4).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;
use greenroom_resilience::{CircuitBreakerConfig, Classification, Pipeline};
use tower::{Layer as _, service_fn};
use tower_resilience::circuitbreaker::CircuitBreakerLayer;

use crate::support::{ServiceDown, call_when_ready, echo};

#[tokio::test(start_paused = true)]
async fn tower_resilience_blocks_other_calls_while_a_listener_runs() {
    let other_call: Arc<OnceLock<Box<dyn Fn() -> bool + Send + Sync>>> = Arc::default();
    let blocked = Arc::new(AtomicBool::new(false));
    let (blocked_flag, callback) = (Arc::clone(&blocked), Arc::clone(&other_call));
    let (layer, _state) = CircuitBreakerLayer::builder()
        .on_success(move |_| {
            let completes = callback.get().expect("the callback is set");
            blocked_flag.store(!completes(), Relaxed);
        })
        .build_with_handle()
        .expect("the config is valid");
    let other_layer = layer.clone();
    let completes = move || {
        let mut breaker = other_layer.layer(service_fn(echo));
        call_when_ready(&mut breaker, Ok(1))
            .now_or_never()
            .is_some()
    };
    assert!(other_call.set(Box::new(completes)).is_ok());

    let mut breaker = layer.layer(service_fn(echo));
    assert_eq!(call_when_ready(&mut breaker, Ok(1)).await.ok(), Some(1));
    assert!(
        blocked.load(Relaxed),
        "the other call should block while the listener runs"
    );
}

#[tokio::test(start_paused = true)]
async fn greenroom_lets_other_calls_through_while_a_classifier_runs() {
    let pipeline =
        Pipeline::builder("other").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));
    let pipeline = pipeline.build().expect("the config is valid");
    let completed = AtomicBool::new(false);
    let classify = |_: &Result<u32, ServiceDown>| {
        let other = pipeline.call(|| echo(Ok(1))).now_or_never();
        completed.store(other == Some(Ok(1)), Relaxed);
        Classification::Success
    };
    let call = pipeline
        .call_builder()
        .classify(classify)
        .call(|| echo(Ok(1)));
    assert_eq!(call.await, Ok(1));
    assert!(completed.load(Relaxed), "the other call should complete");
}
