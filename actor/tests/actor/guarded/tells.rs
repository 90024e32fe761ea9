//! Guarded tells. A message that was not queued is returned, so retries need no `Clone`.

use greenroom::GuardedCause;
use greenroom::prelude::*;
use greenroom_resilience::pipeline::RejectReason;
use greenroom_resilience::{BulkheadConfig, Outcome, RateLimiterConfig};
use tokio::time::Instant;

use crate::guarded::shop::{
    ShopMsg, build, pipeline_builder, reject_reason, retry_config, retry_pipeline, spawn_full_shop,
    spawn_shop, trip_on_first_failure,
};
use crate::support::ms;

#[tokio::test(start_paused = true)]
async fn tell_refused_by_full_mailbox_is_retried() {
    let system = System::new("tells");
    let (shop, gate) = spawn_full_shop(&system).await;
    let guarded = shop.guarded(&retry_pipeline());
    let start = Instant::now();
    let open_gate = async {
        tokio::time::sleep(ms(15)).await;
        gate.open(2);
    };

    let (sent, ()) = tokio::join!(guarded.tell(ShopMsg::Record(1)), open_gate);
    sent.unwrap();
    assert_eq!(start.elapsed(), ms(20));

    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 3);
}

#[tokio::test(start_paused = true)]
async fn message_is_returned_when_refused_by_mailbox_or_policy() {
    let system = System::new("tells");
    let (shop, gate) = spawn_full_shop(&system).await;
    let pipeline = build(pipeline_builder().circuit_breaker(trip_on_first_failure()));
    let guarded = shop.guarded(&pipeline);
    let error = guarded.tell(ShopMsg::Record(1)).await.unwrap_err();
    assert!(matches!(
        error.cause(),
        GuardedCause::Tell(SendError::Full(()))
    ));
    assert_eq!(error.outcome(), Outcome::Refused);
    assert!(matches!(error.into_message(), Some(ShopMsg::Record(1))));

    gate.open(2);
    let error = guarded.tell(ShopMsg::Record(2)).await.unwrap_err();
    assert!(matches!(reject_reason(&error), RejectReason::Breaker(_)));
    assert!(matches!(error.into_message(), Some(ShopMsg::Record(2))));
    assert!(!shop.is_stopped());
}

#[tokio::test(start_paused = true)]
async fn timeout_bounds_wait_for_capacity_but_not_queued_tells() {
    let system = System::new("tells");
    let (_, gate) = spawn_shop(&system, 8).await;
    let slow = system
        .spawn("slow", crate::guarded::shop::shop_factory(&gate))
        .mailbox(|mailbox| mailbox.capacity(1));
    let slow = slow.await.unwrap();
    let guarded = slow.guarded(&build(pipeline_builder().timeout(ms(50))));
    guarded.tell(ShopMsg::Record(0)).await.unwrap();

    let blocker = slow.clone();
    tokio::spawn(async move { blocker.ask(ShopMsg::Block).timeout(ms(60_000)).await });
    tokio::time::sleep(ms(1)).await;
    guarded.tell(ShopMsg::Record(1)).await.unwrap();

    let start = Instant::now();
    let error = guarded.tell(ShopMsg::Record(2)).await.unwrap_err();
    assert_eq!(start.elapsed(), ms(50));
    assert_eq!(reject_reason(&error), RejectReason::Timeout(ms(50)));
    assert_eq!(
        error.outcome(),
        Outcome::Refused,
        "the tell was never queued"
    );
    assert!(matches!(error.into_message(), Some(ShopMsg::Record(2))));

    tokio::time::sleep(ms(1_000)).await;
    gate.open(1);
    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 3, "a queued tell should not expire");
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[test]
fn try_tell_needs_no_runtime_and_never_waits() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let system = System::new("tells");

    let (shop, gate) = runtime.block_on(spawn_shop(&system, 2));
    let rate_limit = RateLimiterConfig::per_second(1).burst(1);
    let limited = build(pipeline_builder().rate_limit(rate_limit.max_wait(ms(5_000))));
    let limited = shop.guarded(&limited);
    limited.try_tell(ShopMsg::Record(1)).unwrap();

    let error = limited.try_tell(ShopMsg::Record(2)).unwrap_err();
    assert!(
        matches!(error.cause(), GuardedCause::WouldWait),
        "{error:?}"
    );
    assert!(matches!(error.into_message(), Some(ShopMsg::Record(2))));

    let retrying = shop.guarded(&build(
        pipeline_builder()
            .timeout(ms(100))
            .retry(retry_config())
            .bulkhead(BulkheadConfig::max_concurrent_calls(1)),
    ));
    retrying.try_tell(ShopMsg::Record(3)).unwrap();

    let error = retrying.try_tell(ShopMsg::Record(4)).unwrap_err();
    assert!(matches!(
        error.cause(),
        GuardedCause::Tell(SendError::Full(()))
    ));
    assert_eq!(error.outcome(), Outcome::Refused);
    assert!(matches!(error.into_message(), Some(ShopMsg::Record(4))));

    runtime.block_on(async { tokio::time::sleep(ms(1)).await });
    assert_eq!(gate.handled(), 2);

    retrying.try_tell(ShopMsg::Record(5)).unwrap();
}
