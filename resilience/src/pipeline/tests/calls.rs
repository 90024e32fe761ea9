//! Tests for call results, classification, timeouts and deadlines.

use super::*;

#[tokio::test(start_paused = true)]
async fn values_and_errors_pass_through() {
    let pipeline = Pipeline::builder("plain")
        .build()
        .expect("an empty pipeline is valid");
    assert_eq!(
        pipeline.call(|| async { ServiceResult::Ok(7) }).await,
        Ok(7)
    );

    fail(&pipeline, 3).await;
}

#[tokio::test(start_paused = true)]
async fn clones_share_breaker_and_open_breaker_skips_the_call() {
    let pipeline = with_breaker();
    fail(&pipeline.clone(), 2).await;
    advance(ms(300)).await;

    let called = Cell::new(false);
    let response = pipeline.call(|| {
        called.set(true);
        async { ServiceResult::Ok(7) }
    });
    let rejected = expect_rejected(response.await);
    assert!(!called.get());
    assert_eq!(rejected.pipeline(), "shop");
    assert_eq!(rejected.reason, RejectReason::Breaker(BreakerState::Open));
    assert_eq!(rejected.reason.policy(), "circuit_breaker");
    assert_eq!(rejected.retry_after, Some(ms(700)));
    assert_eq!(
        (rejected.attempts, rejected.outcome()),
        (0, Outcome::Refused)
    );

    let text = "call through pipeline \"shop\" failed: circuit breaker is open; retry after 700ms";
    assert_eq!(rejected.to_string(), text);
}

#[tokio::test(start_paused = true)]
async fn classifier_decides_what_breaker_counts_as_failure() {
    let pipeline = with_breaker();
    let classify = |result: &ServiceResult| match result {
        Ok(503) => Classification::Refused,
        Ok(_) => Classification::Success,
        Err(_) => Classification::Ignored,
    };

    for _ in 0..5 {
        let response = pipeline.call_builder().classify(classify);
        let response = response
            .call(|| async { ServiceResult::Err("not found") })
            .await;
        assert_eq!(
            response,
            Err(CallError::Inner("not found", Outcome::Done, None))
        );
    }

    for _ in 0..2 {
        let response = pipeline.call_builder().classify(classify);
        assert_eq!(
            response.call(|| async { ServiceResult::Ok(503) }).await,
            Ok(503)
        );
    }

    assert!(
        !is_admitted(&pipeline).await,
        "two 503s should open the breaker"
    );
}

#[tokio::test(start_paused = true)]
async fn earliest_timeout_rejects_call_and_drops_attempt() {
    struct DropFlag<'a>(&'a Cell<bool>);
    impl Drop for DropFlag<'_> {
        fn drop(&mut self) {
            self.0.set(true);
        }
    }

    let both = Pipeline::builder("both")
        .timeout(ms(100))
        .attempt_timeout(ms(40))
        .build()
        .expect("the policies are valid");
    let call_only = Pipeline::builder("whole").timeout(ms(100)).build();
    let call_only = call_only.expect("the policies are valid");
    let cases = [
        (&both, RejectReason::AttemptTimeout(ms(40)), 40),
        (&call_only, RejectReason::Timeout(ms(100)), 100),
    ];

    for (pipeline, reason, expected_ms) in cases {
        let dropped = Cell::new(false);
        let start = Instant::now();

        let response = pipeline.call(|| {
            let flag = DropFlag(&dropped);
            async move {
                let _flag = flag;
                pending::<ServiceResult>().await
            }
        });

        let rejected = expect_rejected(response.await);
        assert_eq!(rejected.reason, reason);
        assert_eq!(
            (rejected.attempts, rejected.outcome()),
            (1, Outcome::Unknown)
        );
        assert_eq!(start.elapsed(), ms(expected_ms));
        assert!(dropped.get());
    }
}

#[tokio::test(start_paused = true)]
async fn result_ready_at_timeout_instant_is_returned() {
    let pipeline = Pipeline::builder("edge").timeout(ms(100)).build();
    let pipeline = pipeline.expect("the policies are valid");
    let response = pipeline.call(|| async {
        sleep(ms(100)).await;
        ServiceResult::Ok(7)
    });
    assert_eq!(response.await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn attempt_timeouts_open_the_breaker() {
    let pipeline = Pipeline::builder("slow")
        .circuit_breaker(sensitive_breaker())
        .attempt_timeout(ms(10))
        .build()
        .expect("the policies are valid");

    for _ in 0..2 {
        assert!(pipeline.call(pending::<ServiceResult>).await.is_err());
    }

    assert!(!is_admitted(&pipeline).await);
}

#[tokio::test(start_paused = true)]
async fn timeout_is_propagated_as_attempt_deadline() {
    let pipeline = Pipeline::builder("nested").timeout(ms(100)).build();
    let pipeline = pipeline.expect("the policies are valid");

    let remaining = || async {
        let first = Deadline::current().map(Deadline::remaining);
        sleep(ms(10)).await;
        Ok::<_, ()>((first, Deadline::current().map(Deadline::remaining)))
    };
    let deadline = Deadline::after(ms(50));
    let inside = deadline.scope(pipeline.call(remaining)).await;
    assert_eq!(inside, Ok((Some(ms(50)), Some(ms(40)))));

    let inside = pipeline.call(remaining).await;
    assert_eq!(inside, Ok((Some(ms(100)), Some(ms(90)))));
    assert_eq!(Deadline::current(), None);
}

#[tokio::test(start_paused = true)]
async fn expired_deadline_rejects_without_calling() {
    let pipeline = with_breaker();
    let expired = Deadline::after(ms(0));
    let response = expired.scope(pipeline.call(|| async { panic!("the attempt must not start") }));
    let rejected = expect_rejected::<()>(response.await);
    assert_eq!(rejected.reason, RejectReason::DeadlineExceeded);
    assert_eq!(rejected.remaining, Some(ms(0)));
    assert_eq!(rejected.outcome(), Outcome::Refused);
}

#[tokio::test(start_paused = true)]
async fn timeout_is_exact_whenever_its_call_begins_among_others() {
    let call = async |(start, limit): (u64, u64)| {
        sleep(ms(start)).await;
        let pipeline = Pipeline::builder("shop")
            .timeout(ms(limit))
            .build()
            .unwrap();

        let started_at = Instant::now();
        expect_rejected(pipeline.call(pending::<ServiceResult>).await);
        assert_eq!(started_at.elapsed(), ms(limit), "after {start} ms");
    };

    let mut calls = tokio::task::JoinSet::new();
    for start in [0, 1, 50, 99, 100, 101, 400] {
        for limit in [1, 50, 99, 100, 101, 5_000] {
            calls.spawn(call((start, limit)));
        }
    }
    calls.join_all().await;
}

#[test]
fn timeout_does_not_depend_on_a_runtime_that_its_thread_has_left() {
    let pipeline = Pipeline::builder("shop")
        .timeout(ms(5_000))
        .build()
        .unwrap();
    let [first, second] = [(); 2].map(|()| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().unwrap()
    });

    let answer = async || {
        sleep(ms(1)).await;
        ServiceResult::Ok(7)
    };
    assert_eq!(first.block_on(pipeline.call(answer)), Ok(7));

    second.block_on(async {
        let started_at = Instant::now();
        let call = pipeline.call(pending::<ServiceResult>);
        expect_rejected(tokio::time::timeout(ms(9_000), call).await.unwrap());
        assert_eq!(started_at.elapsed(), ms(5_000));
    });
}
