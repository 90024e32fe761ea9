//! Adapter for seatbelt, the resilience middleware of Microsoft's Oxidizer project. It uses its own
//! service trait.

use std::ops::Range;
use std::time::Duration;

use ::seatbelt::breaker::Breaker;
use ::seatbelt::retry::Retry;
use ::seatbelt::timeout::Timeout;
use ::seatbelt::{RecoveryInfo, ResilienceContext};
use layered::{Execute, Service, Stack as _};
use tick::Clock;

use super::{
    CALL_TIMEOUT, Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, ServiceDown, Tasks, ready_call};
use crate::scenario::Load;

type CallResult = Result<u64, ServiceDown>;

// These are macros because the layers' typestate builder types cannot be named here.
macro_rules! breaker {
    ($context:expr) => {
        Breaker::layer("breaker", &$context)
            .recovery_with(|result, _| recovery(result))
            .rejected_input(|_, _| Err(ServiceDown))
            .min_throughput(10)
            .failure_threshold(0.5)
            .sampling_duration(Duration::from_secs(10))
            .break_duration(Duration::from_secs(3_600))
    };
}

macro_rules! retry {
    ($context:expr) => {
        Retry::layer("retry", &$context)
            .clone_input()
            .recovery_with(|result, _| recovery(result))
    };
}

macro_rules! timeout {
    ($context:expr) => {
        Timeout::layer("timeout", &$context)
            .timeout_output(|_| Err(ServiceDown))
            .timeout(CALL_TIMEOUT)
    };
}

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "seatbelt",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`execute(v).await`, no telemetry; time window without a slow-call threshold; \
            `pipeline5` uses the three policies it has: retry, breaker and timeout",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[
        (Policy::BreakerWindow, |load, tasks| {
            Box::pin(async move {
                let context = ResilienceContext::new(Clock::new_tokio());
                let service = (breaker!(context), Execute::new(ready_call)).into_service();
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::BreakerOpen, |load, tasks| {
            Box::pin(bench_open(load, tasks))
        }),
        (Policy::Timeout, |load, tasks| {
            Box::pin(async move {
                let context = ResilienceContext::new(Clock::new_tokio());
                let service = (timeout!(context), Execute::new(ready_call)).into_service();
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::Retry, |load, tasks| {
            Box::pin(async move {
                let context = ResilienceContext::new(Clock::new_tokio());
                let service = (retry!(context), Execute::new(ready_call)).into_service();
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
        (Policy::Pipeline5, |load, tasks| {
            Box::pin(async move {
                let context = ResilienceContext::new(Clock::new_tokio());
                let policies = (retry!(context), breaker!(context), timeout!(context));
                let (retry, breaker, timeout) = policies;
                let service = (retry, breaker, timeout, Execute::new(ready_call)).into_service();
                harness::calls(load, tasks, service, |service, values| {
                    call_all(service, values)
                })
                .await
            })
        }),
    ],
};

fn recovery(result: &CallResult) -> RecoveryInfo {
    match result {
        Ok(_) => RecoveryInfo::never(),
        Err(ServiceDown) => RecoveryInfo::retry(),
    }
}

async fn call_all<S>(service: S, values: Range<u64>) -> Result<u64, BoxError>
where
    S: Service<u64, Out = CallResult>,
{
    let mut sum = 0;
    for value in values {
        sum += service.execute(value).await?;
    }
    Ok(sum)
}

async fn bench_open(load: Load, tasks: Tasks) -> RoundResult {
    let context = ResilienceContext::new(Clock::new_tokio());
    let inner = Execute::new(async |value: u64| match value {
        u64::MAX => Err(ServiceDown),
        value => ready_call(value).await,
    });

    let service = (breaker!(context), inner).into_service();
    for _ in 0..200 {
        let _ = service.execute(u64::MAX).await;
    }

    harness::calls(load, tasks, service, |service, values| {
        call_all_rejected(service, values)
    })
    .await
}

async fn call_all_rejected<S>(service: S, values: Range<u64>) -> Result<u64, BoxError>
where
    S: Service<u64, Out = CallResult>,
{
    let mut sum = 0;
    for value in values {
        match service.execute(value).await {
            Err(ServiceDown) => sum += value,
            Ok(_) => return Err("expected a rejection, but the call succeeded".into()),
        }
    }

    Ok(sum)
}
