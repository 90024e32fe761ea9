//! Combinations of policies with their default settings, under a steady load, against a service
//! that hangs, fails or is slow for a while and then recovers.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use tokio::task::{JoinSet, LocalSet};

use super::*;
use crate::{
    AdaptiveLimiterConfig, BulkheadConfig, HedgeConfig, LoadShedderConfig, RateLimiterConfig,
    RetryConfig, ThrottleConfig,
};

const CALLS_PER_SECOND: u64 = 5;
/// The seconds during which the service is faulty.
const OUTAGE: Range<u64> = 10..70;
/// The seconds during which all calls must succeed again. The throttle remembers two minutes.
const RECOVERED: Range<u64> = 195..200;

const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_WAIT: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Hung,
    Failing,
    Slow,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Policy {
    Timeout,
    Retry,
    Breaker,
    Throttle,
    RateLimit,
    Bulkhead(usize),
    QueueingBulkhead(usize),
    LoadShed,
    Adaptive,
    Hedge,
}

/// Returns every combination of retry, breaker, bulkhead and hedge, each other policy alone and
/// with those four, and all policies together.
fn combinations() -> Vec<Vec<Policy>> {
    use Policy::{
        Adaptive, Breaker, Bulkhead, Hedge, LoadShed, QueueingBulkhead, RateLimit, Retry, Throttle,
        Timeout,
    };

    let mut all = vec![Vec::new()];
    for choices in [
        &[Retry][..],
        &[Breaker],
        &[Bulkhead(1), QueueingBulkhead(4)],
        &[Hedge],
    ] {
        for base in all.clone() {
            all.extend(choices.iter().map(|&next| [&base[..], &[next]].concat()));
        }
    }

    all.extend([
        vec![Timeout],
        vec![Timeout, Retry, Breaker, Bulkhead(1), Hedge],
    ]);

    for other in [Throttle, RateLimit, LoadShed, Adaptive] {
        all.extend([vec![other], vec![Retry, Breaker, other, Bulkhead(4), Hedge]]);
    }

    let outer = [Timeout, Retry, Breaker, Throttle, RateLimit];
    all.push(
        [
            &outer[..],
            &[QueueingBulkhead(4), LoadShed, Adaptive, Hedge],
        ]
        .concat(),
    );

    all
}

fn build(policies: &[Policy]) -> Pipeline {
    let breaker = || CircuitBreakerConfig::failure_rate(0.5).slow_calls(ms(1_000), 0.5);
    let bulkhead = BulkheadConfig::max_concurrent_calls;
    let mut builder = Pipeline::builder("shop").idempotent().seed(7);
    for policy in policies {
        builder = match *policy {
            Policy::Timeout => builder.timeout(TIMEOUT),
            Policy::Retry => builder.retry(RetryConfig::exponential(ms(50)..=MAX_BACKOFF)),
            Policy::Breaker => builder.circuit_breaker(breaker()),
            Policy::Throttle => builder.throttle(ThrottleConfig::default()),
            Policy::RateLimit => builder.rate_limit(RateLimiterConfig::per_second(6)),
            Policy::Bulkhead(limit) => builder.bulkhead(bulkhead(limit)),
            Policy::QueueingBulkhead(limit) => {
                builder.bulkhead(bulkhead(limit).max_queued(4).max_wait(MAX_WAIT))
            }
            Policy::LoadShed => builder.load_shed(LoadShedderConfig::in_flight(8)),
            Policy::Adaptive => builder.adaptive_concurrency(AdaptiveLimiterConfig::aimd()),
            Policy::Hedge => builder,
        };
    }

    builder = builder.attempt_timeout(ATTEMPT_TIMEOUT);
    if policies.contains(&Policy::Hedge) {
        builder = builder.hedge(HedgeConfig::delay(ms(100)));
    }

    builder.build().expect("the policies are valid")
}

struct Service {
    fault: Fault,
    origin: Instant,
    /// The second in which each attempt arrived.
    arrivals: RefCell<Vec<u64>>,
    /// Each running attempt holds a clone.
    running: Rc<()>,
    peak_running: Cell<usize>,
}

impl Service {
    async fn serve(&self) -> ServiceResult {
        let second = self.origin.elapsed().as_secs();
        self.arrivals.borrow_mut().push(second);
        let running = Rc::clone(&self.running);
        let count = Rc::strong_count(&running) - 1;
        self.peak_running.set(self.peak_running.get().max(count));
        sleep(ms(20)).await;

        match self.fault {
            _ if !OUTAGE.contains(&second) => {}
            Fault::Hung => pending().await,
            Fault::Failing => return Err("down"),
            Fault::Slow => sleep(ms(1_500)).await,
        }

        Ok(7)
    }

    fn attempts_during(&self, seconds: &Range<u64>) -> u64 {
        let arrivals = self.arrivals.borrow();
        arrivals.iter().filter(|at| seconds.contains(at)).count() as u64
    }
}

/// Makes all calls, and checks their latency and that they succeed while the service is healthy.
/// Returns whether the breaker rejected any.
async fn make_calls(policies: &[Policy], pipeline: &Pipeline, service: &Rc<Service>) -> bool {
    let mut calls = JoinSet::new();
    for number in 0..RECOVERED.end * CALLS_PER_SECOND {
        let pipeline = pipeline.clone();
        let service = Rc::clone(service);
        calls.spawn_local(async move {
            let start = Instant::now();
            let result = pipeline.call(|| service.serve()).await;
            (number / CALLS_PER_SECOND, start.elapsed(), result)
        });
        sleep(ms(1_000 / CALLS_PER_SECOND)).await;
    }

    let max_latency = match policies {
        [Policy::Timeout, ..] => TIMEOUT,
        [Policy::Retry, ..] => 3 * (MAX_WAIT + ATTEMPT_TIMEOUT + MAX_BACKOFF),
        _ => MAX_WAIT + ATTEMPT_TIMEOUT,
    };

    let mut has_opened = false;
    for (second, latency, result) in calls.join_all().await {
        assert!(latency <= max_latency, "{policies:?}: took {latency:?}");

        if second < OUTAGE.start || RECOVERED.contains(&second) {
            assert_eq!(result, Ok(7), "{policies:?}: in second {second}");
        }

        if let Err(CallError::Rejected(rejected, _)) = result {
            has_opened |= matches!(rejected.reason, RejectReason::Breaker(_));
        }
    }

    has_opened
}

fn check_load(policies: &[Policy], service: &Service) {
    let has = |policy| policies.contains(&policy);
    // At this rate, the budget allows 3 retries or hedged attempts per second.
    let extra = 3 * u64::from(has(Policy::Retry) || has(Policy::Hedge));
    let max_attempts = (OUTAGE.end - OUTAGE.start + 1) * (CALLS_PER_SECOND + extra);
    let attempts = service.attempts_during(&OUTAGE);
    assert!(attempts <= max_attempts, "{policies:?}: {attempts}");

    if has(Policy::Breaker) {
        // Of 150 calls, only the trial calls of the half-open breaker get through.
        let attempts = service.attempts_during(&(OUTAGE.end - 30..OUTAGE.end));
        assert!(attempts <= 40, "{policies:?}: {attempts} while open");
    }

    for policy in policies {
        if let Policy::Bulkhead(limit) | Policy::QueueingBulkhead(limit) = policy {
            let max_running = limit * (1 + usize::from(has(Policy::Hedge)));
            let peak = service.peak_running.get();
            assert!(peak <= max_running, "{policies:?}: {peak} at once");
        }
    }
}

async fn check_all_combinations(fault: Fault) {
    for policies in combinations() {
        let pipeline = build(&policies);
        let service = Rc::new(Service {
            fault,
            origin: Instant::now(),
            arrivals: RefCell::default(),
            running: Rc::default(),
            peak_running: Cell::default(),
        });

        let calls = make_calls(&policies, &pipeline, &service);
        let has_opened = LocalSet::new().run_until(calls).await;
        assert_eq!(
            has_opened,
            policies.contains(&Policy::Breaker),
            "{policies:?}"
        );

        check_load(&policies, &service);

        let snapshot = pipeline.snapshot();
        let state = snapshot.breaker.map(|breaker| breaker.state);
        assert!(
            matches!(state, None | Some(BreakerState::Closed)),
            "{policies:?}"
        );

        let leaked = [
            Rc::strong_count(&service.running) - 1,
            (snapshot.bulkhead).map_or(0, |bulkhead| bulkhead.in_use + bulkhead.queued),
            snapshot.adaptive_in_flight.unwrap_or(0),
            usize::from(snapshot.utilization > Some(0.0)),
        ];
        assert_eq!(leaked, [0; 4], "{policies:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn policies_contain_a_hung_service_and_recover() {
    check_all_combinations(Fault::Hung).await;
}

#[tokio::test(start_paused = true)]
async fn policies_contain_a_failing_service_and_recover() {
    check_all_combinations(Fault::Failing).await;
}

#[tokio::test(start_paused = true)]
async fn policies_contain_a_slow_service_and_recover() {
    check_all_combinations(Fault::Slow).await;
}
