//! The law of nested pipelines: however a pipeline is split in two, it behaves the same.

use std::cell::RefCell;

use futures::future::join_all;
use greenroom_support::effort;
use proptest::prelude::*;

use super::*;
use crate::backoff::Jitter;
use crate::{
    AdaptiveLimiterConfig, BulkheadConfig, HedgeConfig, LoadShedderConfig, RateLimiterConfig,
    RetryConfig, ThrottleConfig,
};

/// All durations are multiples of this, and each call starts at another offset within it. So the
/// timers of two calls never tie, which would leave their order open.
const TICK: u64 = 100;

const MAX_CALLS: usize = 24;

#[derive(Debug, Clone, Copy)]
enum Step {
    Timeout(u64),
    Retry(u32),
    Breaker(u32),
    Bulkhead { limit: usize, queue: usize },
    RateLimit { permits: u32, max_wait: u64 },
    Shed(usize),
    Throttle,
    Adaptive,
    AttemptTimeout(u64),
    Hedge(u64),
}

/// What the service does with one attempt.
#[derive(Debug, Clone, Copy)]
struct Answer {
    latency: u64,
    classification: Classification,
    retry_after: Option<u64>,
}

#[derive(Debug, Clone)]
struct Call {
    starts_at: u64,
    /// The answers to its attempts, which repeat.
    answers: Vec<Answer>,
}

/// All that can be seen of a run.
#[derive(Debug, PartialEq)]
struct Observations {
    /// When each call ended, and the outcome of its error.
    results: Vec<(Duration, Result<(), Outcome>)>,
    /// When each attempt reached the service, and its call.
    attempts: Vec<(Duration, usize)>,
    /// The states of the breaker and the other policies, after each call.
    states: Vec<String>,
}

const fn ticks(count: u64) -> Duration {
    ms(count * TICK)
}

fn build(steps: &[Step], is_idempotent: bool) -> Pipeline {
    let builder = Pipeline::builder("shop").seed(1);
    let builder = if is_idempotent {
        builder.idempotent()
    } else {
        builder.non_idempotent()
    };

    let builder = steps.iter().fold(builder, |builder, step| match *step {
        Step::Timeout(limit) => builder.timeout(ticks(limit)),
        // The budgets differ, as the guide says.
        Step::Retry(attempts) => {
            let retry = RetryConfig::constant(ticks(2)).jitter(Jitter::None);
            builder.retry(retry.max_attempts(attempts).no_budget())
        }
        Step::Breaker(failures) => {
            let breaker = CircuitBreakerConfig::consecutive_failures(failures);
            let breaker = breaker
                .open_duration(ticks(9))
                .half_open_timeout(ticks(999));
            builder.circuit_breaker(breaker.half_open(HalfOpen::Calls(2)))
        }
        Step::Bulkhead { limit, queue } => {
            let bulkhead = BulkheadConfig::max_concurrent_calls(limit);
            builder.bulkhead(match queue {
                0 => bulkhead,
                _ => bulkhead.max_queued(queue).max_wait(ticks(25)),
            })
        }
        Step::RateLimit { permits, max_wait } => {
            let rate = RateLimiterConfig::per(permits, ticks(12)).sliding_window();
            builder.rate_limit(rate.max_wait(ticks(max_wait)))
        }
        Step::Shed(limit) => builder.load_shed(LoadShedderConfig::in_flight(limit)),
        Step::Throttle => builder.throttle(ThrottleConfig::default().min_calls(4)),
        Step::Adaptive => {
            let limit = AdaptiveLimiterConfig::aimd().limit_range(1..=8);
            builder.adaptive_concurrency(limit.initial_limit(3))
        }
        Step::AttemptTimeout(limit) => builder.attempt_timeout(ticks(limit)),
        Step::Hedge(delay) => builder.hedge(HedgeConfig::delay(ticks(delay)).no_budget()),
    });

    builder.build().expect("the order is valid")
}

fn any_pipeline() -> impl Strategy<Value = Vec<Step>> {
    use prop::option::of;

    let bulkhead =
        (1..5_usize, 0..4_usize).prop_map(|(limit, queue)| Step::Bulkhead { limit, queue });
    let rate_limit =
        (2..8_u32, 0..15_u64).prop_map(|(permits, max_wait)| Step::RateLimit { permits, max_wait });
    let middle = [
        of((2..5_u32).prop_map(Step::Retry)).boxed(),
        prop::option::weighted(0.8, (1..4_u32).prop_map(Step::Breaker)).boxed(),
        of(bulkhead).boxed(),
        of(rate_limit).boxed(),
        prop::option::weighted(0.2, (2..6_usize).prop_map(Step::Shed)).boxed(),
        prop::option::weighted(0.2, Just(Step::Throttle)).boxed(),
        prop::option::weighted(0.2, Just(Step::Adaptive)).boxed(),
    ];
    let middle = middle.prop_map(Vec::from).prop_shuffle();

    let timeout = of((12..30_u64).prop_map(Step::Timeout));
    let attempt_timeout = of((3..11_u64).prop_map(Step::AttemptTimeout));
    let hedge = prop::option::weighted(0.3, (1..3_u64).prop_map(Step::Hedge));
    (timeout, middle, attempt_timeout, hedge).prop_map(
        |(timeout, middle, attempt_timeout, hedge)| {
            let mut middle: Vec<_> = middle.into_iter().flatten().collect();
            let retry = middle
                .iter()
                .position(|step| matches!(step, Step::Retry(_)));
            let observes_attempts =
                |step: &Step| matches!(step, Step::Breaker(_) | Step::Throttle | Step::Adaptive);
            if let Some((retry, first)) = retry.zip(middle.iter().position(observes_attempts)) {
                middle.swap(retry.min(first), retry);
            }

            // With a retry, a hedge cannot do without the budget on its own.
            let hedge = hedge.filter(|_| retry.is_none());
            timeout
                .into_iter()
                .chain(middle)
                .chain(attempt_timeout)
                .chain(hedge)
                .collect()
        },
    )
}

fn any_call() -> impl Strategy<Value = Call> {
    use Classification::{Conflict, Ignored, Refused, Success, Unknown};

    let latency = prop_oneof![1 => Just(0), 6 => 1..8_u64, 1 => Just(60)];
    let classification =
        prop::sample::select(&[Success, Success, Refused, Unknown, Conflict, Ignored]);
    let answer = (
        latency,
        classification,
        prop::option::weighted(0.2, 1..15_u64),
    );
    let answer = answer.prop_map(|(latency, classification, retry_after)| Answer {
        latency,
        classification,
        retry_after,
    });

    (0..80_u64, prop::collection::vec(answer, 1..4))
        .prop_map(|(starts_at, answers)| Call { starts_at, answers })
}

fn state_of(pipelines: &[&Pipeline]) -> String {
    fn find<T>(
        snapshots: &[PipelineSnapshot],
        part: fn(&PipelineSnapshot) -> Option<T>,
    ) -> Option<T> {
        snapshots.iter().find_map(part)
    }

    let snapshots: Vec<_> = pipelines
        .iter()
        .map(|pipeline| pipeline.snapshot())
        .collect();
    let state = (
        find(&snapshots, |snapshot| snapshot.breaker),
        find(&snapshots, |snapshot| snapshot.bulkhead),
        find(&snapshots, |snapshot| snapshot.rate_limit_permits_available),
        find(&snapshots, |snapshot| snapshot.adaptive_limit),
        find(&snapshots, |snapshot| snapshot.throttle_rejection_ratio),
    );
    format!("{state:?}")
}

/// Runs `calls` through one pipeline, or through two if there is a `split`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn observe(
    steps: &[Step],
    split: Option<usize>,
    is_idempotent: bool,
    calls: &[Call],
) -> Observations {
    let (outer, inner) = steps.split_at(split.unwrap_or(0));
    let [outer, inner] = [outer, inner].map(|steps| build(steps, is_idempotent));
    let (start, attempts, states) = (
        Instant::now(),
        RefCell::new(Vec::new()),
        RefCell::new(Vec::new()),
    );

    let run = async |(index, call): (usize, &Call)| {
        sleep(ticks(call.starts_at) + ms(index as u64)).await;

        let answers = RefCell::new(call.answers.iter().copied().cycle());
        let serve = async || {
            attempts.borrow_mut().push((start.elapsed(), index));
            let answer = answers.borrow_mut().next().expect("they repeat");
            if answer.latency > 0 {
                sleep(ticks(answer.latency)).await;
            }
            (answer.classification == Classification::Success).ok_or(answer)
        };

        let call_inner = || {
            let call = inner
                .call_builder()
                .classify(|result: &Result<(), Answer>| {
                    result.map_or_else(|answer| answer.classification, |()| Classification::Success)
                });
            let call = call
                .retry_after(|result: &Result<(), Answer>| result.err()?.retry_after.map(ticks));
            call.call(&serve)
        };

        let result = match split {
            None => call_inner().await.map_err(|error| error.outcome()),
            Some(_) => {
                let call = outer.call_builder().only_delegates().call(call_inner);
                call.await.map_err(|error| error.outcome())
            }
        };
        states.borrow_mut().push(state_of(&[&outer, &inner]));
        (start.elapsed(), result)
    };

    let results = join_all(calls.iter().enumerate().map(run)).await;
    Observations {
        results,
        attempts: attempts.take(),
        states: states.take(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(effort::cases(3_000))
    })]

    #[test]
    fn split_pipeline_behaves_like_the_whole(
        steps in any_pipeline(),
        split in any::<prop::sample::Index>(),
        is_idempotent in any::<bool>(),
        calls in prop::collection::vec(any_call(), 1..=MAX_CALLS),
    ) {
        let split = split.index(steps.len() + 1);
        let whole = observe(&steps, None, is_idempotent, &calls);
        let nested = observe(&steps, Some(split), is_idempotent, &calls);
        prop_assert_eq!(whole, nested, "split at {}", split);
    }
}
