//! Adapter for governor, a GCRA rate limiter whose state is a single atomic. Measured with its
//! default clock and with the standard library's clock, which tokio uses.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use ::governor::clock::{Clock, DefaultClock, MonotonicClock};
use ::governor::middleware::NoOpMiddleware;
use ::governor::state::{InMemoryState, NotKeyed};
use ::governor::{Quota, RateLimiter};

use super::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, Tasks, ready_call};
use crate::scenario::Load;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "governor",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`check()` before each call, default quanta clock",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[(Policy::RateLimit, |load, tasks| {
        Box::pin(bench_rate_limit(load, tasks, DefaultClock::default()))
    })],
};

/// governor with the standard library's clock, which costs more than a read of the CPU counter.
pub(crate) const STD_CLOCK_SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "governor_std",
    setup: "`check()` before each call, `MonotonicClock`",
    policies: &[(Policy::RateLimit, |load, tasks| {
        Box::pin(bench_rate_limit(load, tasks, MonotonicClock))
    })],
    ..SYSTEM
};

type Limiter<C> = RateLimiter<NotKeyed, InMemoryState, C, NoOpMiddleware<<C as Clock>::Instant>>;

async fn bench_rate_limit<C>(load: Load, tasks: Tasks, clock: C) -> RoundResult
where
    C: Clock + Send + Sync + 'static,
    C::Instant: Send + Sync,
{
    let rate = NonZeroU32::new(1_000_000_000).expect("the rate is nonzero");
    let limiter = RateLimiter::direct_with_clock(Quota::per_second(rate), clock);
    harness::calls(load, tasks, Arc::new(limiter), call_all).await
}

async fn call_all<C: Clock>(limiter: Arc<Limiter<C>>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        limiter.check().map_err(|_| "rate limit exceeded")?;
        sum += ready_call(value).await?;
    }

    Ok(sum)
}
