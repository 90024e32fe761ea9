//! Tests for retries in a pipeline.

use futures::poll;

use super::*;
use crate::backoff::Jitter;
use crate::retry::{RetryBudgetConfig, RetryConfig};

fn retry() -> RetryConfig {
    RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .no_budget()
}

fn classify(result: &ServiceResult) -> Classification {
    match result {
        Ok(503) | Err("busy") => Classification::Refused,
        Ok(_) => Classification::Success,
        Err(_) => Classification::Unknown,
    }
}

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("again").non_idempotent()
}

/// Makes one call whose attempts return `responses` in order, repeating the last. Returns the
/// result, the number of attempts and the elapsed time.
async fn call_scripted(
    pipeline: &Pipeline,
    responses: &[ServiceResult],
) -> (Result<u32, CallError<&'static str>>, usize, Duration) {
    let calls = Cell::new(0);
    let start = Instant::now();

    let call = pipeline.call_builder().classify(classify).call(|| {
        let response = responses[calls.get().min(responses.len() - 1)];
        calls.set(calls.get() + 1);
        async move { response }
    });
    let result = call.await;
    (result, calls.get(), start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn refused_attempt_is_retried_after_backoff() {
    let pipeline = build(builder().retry(retry()));
    let result = call_scripted(&pipeline, &[Err("busy"), Ok(503), Ok(7)]).await;
    assert_eq!(result, (Ok(7), 3, ms(20)));

    let result = call_scripted(&pipeline, &[Ok(503)]).await;
    assert_eq!(
        result,
        (Ok(503), 3, ms(20)),
        "the last response is returned unchanged"
    );

    let error = CallError::Inner(
        "busy",
        Outcome::Refused,
        Some(GiveUpReason::AttemptsExhausted),
    );
    let result = call_scripted(&pipeline, &[Err("busy")]).await;
    assert_eq!(result, (Err(error), 3, ms(20)));
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_is_retried_only_if_idempotent() {
    let unknown = || {
        Err(CallError::Inner(
            "lost",
            Outcome::Unknown,
            Some(GiveUpReason::NotRetryable),
        ))
    };
    let non_idempotent = build(builder().retry(retry()));
    assert_eq!(
        call_scripted(&non_idempotent, &[Err("lost"), Ok(7)]).await,
        (unknown(), 1, ms(0))
    );

    let idempotent = build(builder().retry(retry()).idempotent());
    assert_eq!(
        call_scripted(&idempotent, &[Err("lost"), Ok(7)]).await,
        (Ok(7), 2, ms(10))
    );

    let (result, ..) = call_scripted(&idempotent, &[Err("lost"), Err("busy")]).await;
    let error = result.expect_err("the last attempt was refused");
    assert_eq!(
        error.outcome(),
        Outcome::Unknown,
        "the first attempt had an unknown outcome"
    );
}

#[tokio::test(start_paused = true)]
async fn attempt_timeout_and_call_timeout_apply_independently() {
    let pipeline = build(
        builder()
            .timeout(ms(100))
            .retry(retry().max_attempts(9))
            .attempt_timeout(ms(25))
            .idempotent(),
    );

    let calls = Cell::new(0);
    let start = Instant::now();
    let result = pipeline.call(|| {
        calls.set(calls.get() + 1);
        pending::<ServiceResult>()
    });
    let rejected = expect_rejected(result.await);

    // The first attempt takes 25 ms and each retry 35 ms. A third retry would start at 105 ms.
    assert_eq!(start.elapsed(), ms(95));
    assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(25)));
    assert_eq!((rejected.attempts, calls.get()), (3, 3));

    let slow = pipeline.call(|| {
        calls.set(calls.get() + 1);
        async {
            sleep(ms(24)).await;
            ServiceResult::Err("slow")
        }
    });

    let error = slow.await.expect_err("all three attempts fail");
    assert_eq!(
        error,
        CallError::Inner(
            "slow",
            Outcome::Unknown,
            Some(GiveUpReason::DeadlineTooNear)
        )
    );
}

#[tokio::test(start_paused = true)]
async fn call_timeout_interrupts_running_attempt() {
    let pipeline = build(builder().timeout(ms(100)).retry(retry()));
    let calls = Cell::new(0);
    let result = pipeline.call_builder().classify(classify).call(|| {
        calls.set(calls.get() + 1);
        let wait = if calls.get() == 1 { ms(60) } else { ms(1_000) };
        async move {
            sleep(wait).await;
            ServiceResult::Err("busy")
        }
    });

    let start = Instant::now();
    let rejected = expect_rejected(result.await);
    assert_eq!(rejected.reason, RejectReason::Timeout(ms(100)));
    assert_eq!((rejected.attempts, start.elapsed()), (2, ms(100)));
    assert_eq!(rejected.outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn open_breaker_is_waited_out_only_within_timeout() {
    let guarded = |timeout| {
        build(
            builder()
                .timeout(timeout)
                .retry(retry().max_attempts(4))
                .circuit_breaker(sensitive_breaker()),
        )
    };

    let long_timeout = guarded(ms(5_000));
    let (result, calls, elapsed) =
        call_scripted(&long_timeout, &[Err("busy"), Err("busy"), Ok(7)]).await;
    assert_eq!((result, calls), (Ok(7), 3));
    assert_eq!(
        elapsed,
        ms(10) + ms(1_010),
        "the retry should wait for the open duration plus the backoff"
    );

    let short_timeout = guarded(ms(500));
    let (result, calls, elapsed) = call_scripted(&short_timeout, &[Err("busy")]).await;
    assert_eq!(
        expect_rejected(result).reason,
        RejectReason::Breaker(BreakerState::Open)
    );

    // After the second failure, the call backs off and then finds the breaker open.
    assert_eq!((calls, elapsed), (2, ms(20)));
}

#[tokio::test(start_paused = true)]
async fn budget_limits_retries_and_dropped_call_refunds_it() {
    let budget = RetryBudgetConfig::ratio(0.1).min_per_second(1);
    let pipeline = build(builder().retry(retry().max_attempts(2).budget(budget)));
    for _ in 0..5 {
        let mut call = Box::pin(call_scripted(&pipeline, &[Err("busy"), Ok(7)]));
        assert!(
            poll!(&mut call).is_pending(),
            "the call should be in backoff"
        );
    }

    let (_, calls, _) = call_scripted(&pipeline, &[Err("busy")]).await;
    assert_eq!(calls, 2, "this second's retry should have been refunded");

    let (_, calls, _) = call_scripted(&pipeline, &[Err("busy")]).await;
    assert_eq!(calls, 1);
}

#[tokio::test(start_paused = true)]
async fn retry_rejected_by_breaker_is_refunded_to_budget() {
    let budget = RetryBudgetConfig::ratio(0.1).min_per_second(1);
    let guarded = |builder: PipelineBuilder| {
        let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(100));
        build(
            builder
                .retry(retry().budget(budget))
                .circuit_breaker(breaker),
        )
    };

    let long_timeout = guarded(builder().timeout(ms(1_000)));
    let result = call_scripted(&long_timeout, &[Err("busy"), Ok(7)]).await;
    assert_eq!(
        result,
        (Ok(7), 2, ms(110)),
        "the rejected retry should be rescheduled"
    );

    let pipeline = guarded(builder().timeout(ms(50)));
    for _ in 0..3 {
        // The failure opens the breaker, which rejects the only retry in this second's budget.
        let (result, calls, elapsed) = call_scripted(&pipeline, &[Err("busy")]).await;
        let reason = expect_rejected(result).reason;
        assert_eq!(reason, RejectReason::Breaker(BreakerState::Open));
        assert_eq!((calls, elapsed), (1, ms(10)));
        advance(ms(90)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn jitter_is_deterministic_only_with_same_seed() {
    let jittery = || builder().retry(RetryConfig::constant(ms(1_000)).max_attempts(2));
    let total_delay = async |builder| call_scripted(&build(builder), &[Err("busy")]).await.2;
    let seeded = |seed| jittery().seed(seed);
    assert_eq!(total_delay(seeded(1)).await, total_delay(seeded(1)).await);
    assert_ne!(total_delay(seeded(1)).await, total_delay(seeded(2)).await);

    let first = total_delay(jittery()).await;
    let mut others = Vec::new();
    for _ in 0..10 {
        others.push(total_delay(jittery()).await);
    }

    assert!(
        others.iter().any(|&other| other != first),
        "unseeded pipelines should have different jitter"
    );
}

#[tokio::test(start_paused = true)]
async fn conflict_is_retried_and_is_neither_a_failure_nor_a_success() {
    let pipeline = Pipeline::builder("shop")
        .retry(RetryConfig::constant(ms(1)))
        .non_idempotent()
        .circuit_breaker(sensitive_breaker())
        .build()
        .unwrap();
    fail(&pipeline, 1).await;

    let attempts = Cell::new(0);
    let conflict = |_: &ServiceResult| Classification::Conflict;
    let call = pipeline.call_builder().classify(conflict).call(|| {
        attempts.set(attempts.get() + 1);
        async { Err("deadlock") }
    });
    assert_eq!(
        call.await,
        Err(CallError::Inner(
            "deadlock",
            Outcome::Refused,
            Some(GiveUpReason::AttemptsExhausted)
        ))
    );
    assert_eq!(attempts.get(), 3);

    fail(&pipeline, 1).await;
    assert!(
        !is_admitted(&pipeline).await,
        "the two failures are consecutive"
    );
}
