//! Guarded asks: which attempts are retried, and whether the message is reused or rebuilt.

use futures::FutureExt;
use greenroom::prelude::*;
use greenroom_resilience::breaker::BreakerState;
use greenroom_resilience::pipeline::RejectReason;
use greenroom_resilience::{Classification, HedgeConfig, Outcome};
use tokio::time::Instant;

use crate::guarded::shop::{
    ShopMsg, ask_error, build, pipeline_builder, reject_reason, retry_config, retry_pipeline,
    spawn_busy_shop, spawn_full_shop, spawn_shop, trip_on_first_failure,
};
use crate::support::ms;

/// A payload that is neither `Copy` nor `Clone`.
struct NotClone;

#[tokio::test(start_paused = true)]
async fn ask_refused_by_full_mailbox_is_retried_with_same_message() {
    let system = System::new("asks");
    let (shop, gate) = spawn_full_shop(&system).await;
    let guarded = shop.guarded(&retry_pipeline());
    let not_clone = NotClone;
    let request = guarded.ask(move |reply| {
        let _moved: NotClone = not_clone;
        ShopMsg::Count(reply)
    });
    let start = Instant::now();

    let open_gate = async {
        tokio::time::sleep(ms(15)).await;
        gate.open(2);
    };
    let (answer, ()) = tokio::join!(request, open_gate);
    assert_eq!(answer.unwrap(), 3);
    assert_eq!(start.elapsed(), ms(20), "the third attempt should succeed");
}

#[tokio::test(start_paused = true)]
async fn message_is_returned_when_all_attempts_are_refused() {
    let system = System::new("asks");
    let (shop, _gate) = spawn_full_shop(&system).await;
    let start = Instant::now();

    let error = shop
        .guarded(&retry_pipeline())
        .ask(ShopMsg::Count)
        .await
        .unwrap_err();
    assert_eq!(start.elapsed(), ms(30), "expected four attempts");
    assert!(matches!(ask_error(&error), AskError::Full));
    assert!(error.to_string().ends_with("`max_attempts` is reached"));
    assert_eq!(error.outcome(), Outcome::Refused);
    assert!(matches!(error.into_message(), Some(ShopMsg::Count(_))));
}

#[tokio::test(start_paused = true)]
async fn message_rejected_by_policy_is_returned_unsent() {
    let system = System::new("asks");
    let (shop, gate) = spawn_full_shop(&system).await;
    let pipeline = build(pipeline_builder().circuit_breaker(trip_on_first_failure()));
    let guarded = shop.guarded(&pipeline);
    drop(guarded.ask(ShopMsg::Count).await.unwrap_err());
    gate.open(2);

    let error = guarded.ask(ShopMsg::Count).await.unwrap_err();
    assert_eq!(
        reject_reason(&error),
        RejectReason::Breaker(BreakerState::Open)
    );
    assert_eq!(error.outcome(), Outcome::Refused);
    assert_eq!(gate.handled(), 1);

    let Some(ShopMsg::Count(reply)) = error.into_message() else {
        panic!("the unsent message should be returned");
    };

    assert!(!reply.is_awaited(), "the ask should have completed");
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_is_retried_only_if_message_can_be_rebuilt() {
    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let pipeline = build(pipeline_builder().retry(retry_config()).idempotent());
    let guarded = shop.guarded(&pipeline);
    let error = guarded
        .ask(|reply| ShopMsg::Flaky(9, reply))
        .await
        .unwrap_err();
    assert!(matches!(ask_error(&error), AskError::NoReply));
    assert_eq!((error.outcome(), gate.handled()), (Outcome::Unknown, 1));
    assert!(error.into_message().is_none());

    let answer = guarded
        .ask_retryable(|reply| ShopMsg::Flaky(3, reply))
        .await;
    assert_eq!(answer.unwrap(), 4);
}

#[tokio::test(start_paused = true)]
async fn failed_ask_is_hedged_at_once_only_if_its_message_can_be_rebuilt() {
    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let hedge = HedgeConfig::delay(ms(1_000));
    let guarded = shop.guarded(&build(pipeline_builder().hedge(hedge).idempotent()));
    let start = Instant::now();
    let answer = guarded.ask_retryable(|reply| ShopMsg::Flaky(1, reply));
    assert_eq!((answer.await.unwrap(), start.elapsed()), (2, ms(0)));

    let once = guarded.ask(|reply| ShopMsg::Flaky(9, reply)).await;
    assert_eq!(
        (once.unwrap_err().outcome(), gate.handled()),
        (Outcome::Unknown, 3)
    );
}

#[tokio::test(start_paused = true)]
async fn non_idempotent_pipeline_never_retries_unknown_outcome() {
    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let guarded = shop.guarded(&retry_pipeline());
    let error = guarded
        .ask_retryable(|reply| ShopMsg::Flaky(9, reply))
        .await
        .unwrap_err();
    assert_eq!((error.outcome(), gate.handled()), (Outcome::Unknown, 1));
}

#[tokio::test(start_paused = true)]
async fn ask_expired_in_mailbox_is_rebuilt_and_retried() {
    let system = System::new("asks");
    let (shop, gate) = spawn_busy_shop(&system).await;
    let guarded = shop.guarded(&retry_pipeline());

    // The first attempt expires in the mailbox, so its outcome is `Refused`.
    let request = guarded.ask_retryable(ShopMsg::Count).timeout(ms(5));
    let start = Instant::now();
    let open_gate = async {
        tokio::time::sleep(ms(12)).await;
        gate.open(1);
    };
    let (answer, ()) = tokio::join!(request, open_gate);
    assert_eq!(
        answer.unwrap(),
        3,
        "expected two earlier messages and no duplicate"
    );
    assert_eq!(start.elapsed(), ms(15));
}

#[tokio::test(start_paused = true)]
async fn ask_to_stopped_actor_is_not_retried() {
    let system = System::new("asks");
    let (shop, _gate) = spawn_shop(&system, 8).await;
    shop.stop();
    shop.terminated().await;

    let start = Instant::now();
    let error = shop
        .guarded(&retry_pipeline())
        .ask_retryable(ShopMsg::Count)
        .await
        .unwrap_err();
    assert!(matches!(ask_error(&error), AskError::Stopped));
    assert_eq!(start.elapsed(), ms(0), "`Stopped` should not be retried");
}

#[tokio::test(start_paused = true)]
async fn classifier_decides_whether_a_reply_is_retried() {
    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let guarded = shop.guarded(&retry_pipeline());
    let echo = |reply| ShopMsg::Echo(Err("busy"), reply);
    let answer = guarded.ask_retryable(echo).await.unwrap();
    assert_eq!(
        (answer, gate.handled()),
        (Err("busy"), 1),
        "by default, every reply should count as a success"
    );

    let classify_busy = |answer: &Result<u32, &str>| match answer {
        Ok(_) => Classification::Success,
        Err(_) => Classification::Refused,
    };

    let answer = guarded
        .ask_retryable(echo)
        .classify(classify_busy)
        .await
        .unwrap();
    assert_eq!(
        (answer, gate.handled()),
        (Err("busy"), 5),
        "expected 4 attempts"
    );
}

#[tokio::test(start_paused = true)]
async fn caller_errors_do_not_trip_the_circuit_breaker() {
    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;

    let pipeline = build(
        pipeline_builder()
            .retry(retry_config())
            .circuit_breaker(trip_on_first_failure()),
    );

    let guarded = shop.guarded(&pipeline);
    let error = guarded
        .ask_retryable(ShopMsg::Count)
        .timeout(ms(0))
        .await
        .unwrap_err();
    assert!(matches!(ask_error(&error), AskError::ZeroTimeout));
    assert_eq!(error.outcome(), Outcome::Refused);
    assert_eq!(guarded.ask(ShopMsg::Count).await.unwrap(), 1);
    assert_eq!(gate.handled(), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_ask_releases_its_permit_and_is_not_handled() {
    use greenroom_resilience::BulkheadConfig;

    let system = System::new("asks");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let guarded = shop.guarded(&build(
        pipeline_builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)),
    ));
    tokio::spawn(async move { shop.ask(ShopMsg::Block).await });
    tokio::time::sleep(ms(1)).await;

    {
        let mut request = std::pin::pin!(guarded.ask(ShopMsg::Count));
        assert!(request.as_mut().now_or_never().is_none());
        let second = guarded.ask(ShopMsg::Count).await.unwrap_err();
        assert_eq!(reject_reason(&second).policy(), "bulkhead");
    }

    gate.open(1);
    let answer = guarded.ask(ShopMsg::Count).await;
    assert_eq!(answer.unwrap(), 2, "the dropped ask should not be handled");
    assert_eq!(system.dead_letter_counts().expired, 1);
}
