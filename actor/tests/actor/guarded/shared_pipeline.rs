//! One `Pipeline` shared by a closure, a tower service and an actor reference.

use greenroom::prelude::*;
use greenroom_resilience::breaker::BreakerState;
use greenroom_resilience::pipeline::{CallError, RejectReason};
use tower::{Layer, Service, ServiceExt, service_fn};

use crate::guarded::shop::{
    ShopMsg, build, pipeline_builder, reject_reason, spawn_shop, trip_on_first_failure,
};
use crate::support::ms;

#[tokio::test(start_paused = true)]
async fn pipeline_is_shared_by_closure_tower_layer_and_guarded_ref() {
    let system = System::new("one");
    let (shop, gate) = spawn_shop(&system, 8).await;

    let shared = build(
        pipeline_builder()
            .timeout(ms(100))
            .circuit_breaker(trip_on_first_failure()),
    );
    let guarded = shop.guarded(&shared);
    let doubler = service_fn(async |number: u32| Ok::<_, std::io::Error>(number * 2));
    let mut service = shared.layer().once().layer(doubler);
    assert_eq!(guarded.ask(ShopMsg::Count).await.unwrap(), 1);
    assert_eq!(shared.call(|| async { Ok::<_, ()>(7) }).await, Ok(7));
    assert_eq!(service.ready().await.unwrap().call(4).await.unwrap(), 8);

    // A failure through the closure opens the circuit breaker for all three.
    let failed = shared.call(|| async { Err::<(), _>("down") }).await;
    assert!(matches!(failed, Err(CallError::Inner("down", ..))));

    let error = guarded.ask(ShopMsg::Count).await.unwrap_err();
    assert_eq!(
        reject_reason(&error),
        RejectReason::Breaker(BreakerState::Open)
    );

    let Err(CallError::Rejected(rejected, _)) = service.ready().await.unwrap().call(4).await else {
        panic!("the open breaker should reject the call");
    };

    assert_eq!(rejected.reason, RejectReason::Breaker(BreakerState::Open));
    assert_eq!(gate.handled(), 1);
}
