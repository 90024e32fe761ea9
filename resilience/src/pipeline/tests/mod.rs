//! Pipeline tests, run on a paused clock.

mod accounting;
mod attempts;
mod blocking;
mod bulkheads;
mod call_mut;
mod call_sync;
mod calls;
mod cancellation;
mod combinations;
mod concurrent_calls;
mod defaults;
mod error_classifiers;
mod errors;
mod keyed;
mod lints;
mod make_attempt;
mod nesting;
mod nesting_law;
mod options;
mod overload;
mod rate_limit;
mod retries;
#[cfg(feature = "stream")]
mod streams;
mod try_now;
mod validation;
mod without_a_pipeline;

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::breaker::{BreakerState, CircuitBreakerConfig, HalfOpen};
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::deadline::Deadline;
use crate::retry::GiveUpReason;
use crate::test_support::ms;

type ServiceResult = Result<u32, &'static str>;

/// Returns a breaker that opens for 1 s after two consecutive failures and allows one trial call.
fn sensitive_breaker() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(2)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(1))
}

fn with_breaker() -> Pipeline {
    Pipeline::builder("shop")
        .circuit_breaker(sensitive_breaker())
        .build()
        .expect("the policies are valid")
}

fn expect_rejected<E: std::fmt::Debug>(result: Result<u32, CallError<E>>) -> Rejected {
    match result {
        Err(CallError::Rejected(rejected, _)) => rejected,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

/// Returns whether the pipeline admits a call. The probe is classified as `Ignored`.
async fn is_admitted(pipeline: &Pipeline) -> bool {
    let called = Cell::new(false);
    let call = pipeline
        .call_builder()
        .classify(|_: &ServiceResult| Classification::Ignored);
    let call = call.call(|| {
        called.set(true);
        async { ServiceResult::Ok(0) }
    });
    drop(call.await);

    called.get()
}

async fn fail(pipeline: &Pipeline, times: usize) {
    for _ in 0..times {
        let failed = pipeline.call(|| async { ServiceResult::Err("down") }).await;
        assert!(
            matches!(failed, Err(CallError::Inner("down", Outcome::Unknown, _))),
            "{failed:?}"
        );
    }
}
