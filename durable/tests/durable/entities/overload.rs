//! What callers get when they offer more than the store or an entity can take.

use std::ops::Range;
use std::time::Duration;

use futures::future::{join, join_all, join3};
use greenroom::{Outcome, testkit};
use greenroom_durable::{Call, CommandError, DurableConfig};
use tokio::time::{Instant, sleep, sleep_until};

use super::SumCalls as _;
use super::limited_store::{PadCalls as _, Rig, SECOND};

/// The events or loads per second that the store takes.
const CAPACITY: u32 = 50;

fn run(scenario: impl AsyncFnOnce(&Rig)) {
    testkit::run(1, async |system| {
        scenario(&Rig::start(&system, 1 << 30, DurableConfig::default()).await).await;
    });
}

/// Makes the store slow, once the pads below `loaded` are in memory.
async fn limit_store(rig: &Rig, loaded: u32) {
    join_all((0..loaded).map(|key| rig.pads.get(&key).count())).await;
    rig.take_handled();
    rig.conditions.lock().cost = SECOND / CAPACITY;
}

struct Ended {
    began_at: Instant,
    ended_at: Instant,
    result: Result<u64, CommandError>,
}

async fn finish(call: Call<u64>) -> Ended {
    let began_at = Instant::now();
    let result = call.await;
    Ended {
        began_at,
        ended_at: Instant::now(),
        result,
    }
}

/// Makes `rate` calls per second, without waiting for the earlier ones.
async fn offer(rate: u32, seconds: u32, call: impl Fn(u32) -> Call<u64>) -> Vec<Ended> {
    let start = Instant::now();
    let mut callers = Vec::new();
    for number in 0..rate * seconds {
        sleep_until(start + SECOND * number / rate).await;
        callers.push(tokio::spawn(finish(call(number))));
    }

    let ended = join_all(callers).await.into_iter();
    ended.map(|ended| ended.expect("no panic")).collect()
}

fn failures(calls: &[Ended]) -> Vec<&CommandError> {
    let results = calls.iter().map(|call| call.result.as_ref());
    results.filter_map(Result::err).collect()
}

/// Returns the median duration of the `calls` that began in `period`.
fn median_latency(calls: &[&Ended], period: &Range<Instant>) -> Duration {
    let calls = calls.iter().filter(|call| period.contains(&call.began_at));
    let mut latencies: Vec<_> = calls.map(|call| call.ended_at - call.began_at).collect();

    latencies.sort_unstable();
    latencies[latencies.len() / 2]
}

#[track_caller]
fn assert_served(calls: &[Ended]) {
    let failures = failures(calls);
    assert_eq!(failures.first(), None, "{} failures", failures.len());
}

/// Checks that nearly all failures are immediate refusals, once the node has measured its rate.
fn assert_refused_at_once(calls: &[Ended]) {
    let measured_at = calls[0].began_at + 5 * SECOND;
    let failed = calls.iter().filter(|call| call.result.is_err());
    let failed = failed.filter(|call| call.began_at >= measured_at);

    let is_refused_at_once = |call: &&Ended| match call.result {
        Err(CommandError::Overloaded { retry_after, .. }) => {
            assert!((SECOND / 10..60 * SECOND).contains(&retry_after));
            call.ended_at == call.began_at
        }
        _ => false,
    };
    let (refused, others): (Vec<_>, Vec<_>) = failed.partition(is_refused_at_once);
    assert!(others.len() * 10 < refused.len(), "{}", others.len());
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saturated_store_keeps_its_goodput_and_recovers_at_once() {
    for (factor, seconds, is_load) in [
        (3, 20, false),
        (10, 20, false),
        (10, 1, false),
        (3, 20, true),
    ] {
        run(async |rig| {
            limit_store(rig, 200).await;
            let call = |first: u32, number: u32| match is_load {
                true => rig.pads.get(&(first + number)).count(),
                false => rig.pads.get(&(number % 200)).write(String::new()),
            };

            let end = Instant::now() + seconds * SECOND;
            let usual = offer(CAPACITY / 2, seconds + 15, |number| call(1_000, number));
            let rate = factor * CAPACITY - CAPACITY / 2;
            let burst = offer(rate, seconds, |number| call(10_000, number));
            let (mut calls, burst) = join(usual, burst).await;
            calls.extend(burst);

            let (answered, failed): (Vec<_>, Vec<_>) =
                calls.iter().partition(|call| call.result.is_ok());
            let in_time = answered.iter().filter(|call| call.ended_at <= end).count();
            assert!(in_time * 10 >= (9 * CAPACITY * (seconds - 1)) as usize);

            // It takes 3 s to measure a store that is this slow.
            let recovered_at = end + (2 + 3_u32.saturating_sub(seconds)) * SECOND;
            assert!(failed.iter().all(|call| call.began_at < recovered_at));

            let wasted = rig.take_handled() - answered.len();
            assert!(
                wasted * 20 <= answered.len(),
                "{wasted} of {}",
                answered.len()
            );

            let refused = rig.metric("greenroom_entity_calls_refused_total", "pads");
            assert_eq!(refused.await + wasted, failed.len());
            if seconds > 1 {
                assert_refused_at_once(&calls);

                // A lasting overload has a short queue, which soon drains.
                let last_seconds = end - 5 * SECOND..end;
                let latency = median_latency(&answered, &last_seconds);
                assert!(latency < 2 * SECOND, "{latency:?}");
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn burst_that_fits_within_its_timeouts_is_served() {
    async fn burst(count: u32, call: impl Fn(u32) -> Call<u64>) -> Vec<Ended> {
        join_all((0..count).map(|number| finish(call(number)))).await
    }

    run(async |rig| {
        let wait = |key| rig.pads.get(&key).wait(4 * SECOND);
        assert_served(&burst(2_000, wait).await);

        let write = |key| rig.pads.get(&key).write(String::new());
        rig.conditions.lock().latency = SECOND / 4;
        assert_served(&burst(1_000, write).await);
        assert_served(&burst(1_000, |_| write(0)).await);

        rig.conditions.lock().latency = Duration::ZERO;
        limit_store(rig, 0).await;
        sleep(20 * SECOND).await;
        assert_served(&burst(4 * CAPACITY + CAPACITY / 2, write).await);
        assert_served(&burst(50 * CAPACITY, |key| write(key % 100).timeout(55 * SECOND)).await);

        let calls = offer(CAPACITY * 11 / 10, 20, |number| write(number % 100)).await;
        assert_served(&calls);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn busy_key_starves_no_other_key_or_type_and_no_timer() {
    // The first key is limited by the store, and the second by its handler.
    for handler_time in [None, Some(SECOND / CAPACITY)] {
        run(async |rig| {
            rig.pads.get(&1).remind(2, SECOND).await.expect("a reply");
            limit_store(rig, 1).await;

            let call = |key| match handler_time {
                None => rig.pads.get(&key).write(String::new()),
                Some(duration) => rig.pads.get(&key).wait(duration),
            };
            let (busy, other_keys, other_type) = join3(
                offer(5 * CAPACITY, 20, |_| call(0)),
                offer(2, 20, |number| call(10 + number)),
                offer(2, 20, |_| rig.sums.get("ann").add(1)),
            )
            .await;

            assert!(busy.len() - failures(&busy).len() > 15 * CAPACITY as usize);
            assert_refused_at_once(&busy);
            assert_served(&other_keys);
            assert_served(&other_type);
            assert!(rig.pads.get(&2).count().await.expect("a reply") >= 10);
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn entity_whose_handler_takes_much_of_the_timeout_keeps_answering() {
    for (handler_millis, timeout, rate) in [(2_000, 5, 2), (400, 1, 8), (1_500, 5, 7)] {
        run(async |rig| {
            let handler_time = Duration::from_millis(handler_millis);
            let wait = |_| {
                rig.pads
                    .get(&0)
                    .wait(handler_time)
                    .timeout(timeout * SECOND)
            };
            let calls = offer(rate, 60, wait).await;

            let answered = (calls.len() - failures(&calls).len()) as u32;
            assert!(handler_time * answered > 45 * SECOND, "{answered}");
        });
    }
}

#[test]
fn light_traffic_is_not_taken_for_the_capacity_of_an_entity() {
    run(async |rig| {
        rig.conditions.lock().latency = SECOND / 4;
        let write = |_| rig.pads.get(&0).write(String::new());
        let burst = async {
            sleep(10 * SECOND).await;
            offer(300, 1, write).await
        };

        let (_, burst) = join(offer(5, 12, write), burst).await;
        assert_served(&burst);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn patient_callers_do_not_lock_out_the_others() {
    run(async |rig| {
        limit_store(rig, 200).await;
        let write = |key| rig.pads.get(&key).write(String::new());
        let import = |number| write(1 + number % 199).timeout(55 * SECOND);

        let (_, others) = join(offer(3 * CAPACITY, 20, import), offer(1, 30, |_| write(0))).await;
        assert_served(&others);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn refusal_is_never_given_for_a_command_that_takes_effect() {
    run(async |rig| {
        limit_store(rig, 0).await;
        rig.conditions.lock().failure_period = Some(9);
        let write = |key| rig.pads.get(&key).write(String::new());
        let calls = offer(3 * CAPACITY, 15, write).await;

        rig.conditions.lock().cost = Duration::ZERO;
        rig.conditions.lock().failure_period = None;
        sleep(10 * SECOND).await;
        assert!(!failures(&calls).is_empty());

        for (key, call) in (0..).zip(&calls) {
            let count = rig.pads.get(&key).count().await.expect("a reply");
            match call.result.as_ref().map_err(CommandError::outcome) {
                Ok(_) => assert_eq!(count, 1),
                Err(Outcome::Refused) => assert_eq!(count, 0, "{:?}", call.result),
                Err(_) => assert!(count <= 1),
            }
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn resends_after_an_outage_do_not_add_to_an_overload() {
    run(async |rig| {
        limit_store(rig, 0).await;
        rig.take_scans();

        // Each of these calls is sent many times. When the store is back, most no longer fit.
        rig.conditions.lock().failing_until = Instant::now() + 3 * SECOND;
        let read = |key| rig.pads.get(&key).count().timeout(20 * SECOND);
        let calls = offer(20 * CAPACITY, 3, read).await;

        let answered = calls.len() - failures(&calls).len();
        let wasted = rig.take_scans() - answered;
        assert!(answered >= 17 * CAPACITY as usize, "{answered}");
        assert!(wasted * 10 <= answered, "{wasted} of {answered}");
    });
}

#[test]
fn short_stall_fails_no_call_and_delays_no_read_from_memory() {
    run(async |rig| {
        rig.pads.get(&0).count().await.expect("a reply");
        rig.conditions.lock().busy_until = Instant::now() + 4 * SECOND;

        let write = |number| rig.pads.get(&(1 + number)).write(String::new());
        let read = |_| rig.pads.get(&0).count().timeout(SECOND / 10);
        let (writes, reads) = join(offer(100, 8, write), offer(10, 8, read)).await;
        assert_served(&writes);
        assert_served(&reads);
    });
}

#[test]
fn command_whose_caller_has_left_is_dropped_before_its_load_and_its_handler() {
    run(async |rig| {
        rig.conditions.lock().busy_until = Instant::now() + 2 * SECOND;
        rig.take_scans();

        let write = |key| rig.pads.get(&key).write(String::new());
        let calls = offer(10, 1, |key| write(key).timeout(SECOND / 2)).await;
        assert_eq!(failures(&calls).len(), 10);

        // The store has got three reads before the stall showed.
        sleep(5 * SECOND).await;
        assert_eq!((rig.take_scans(), rig.take_handled()), (3, 0));

        // A handler that has begun is finished.
        let wait = rig.pads.get(&0).wait(SECOND).timeout(SECOND / 2);
        assert!(wait.await.is_err());
        sleep(SECOND).await;
        assert_eq!(rig.take_handled(), 1);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn read_that_hangs_delays_only_its_own_entities_and_is_repeated() {
    run(async |rig| {
        rig.conditions.lock().hanging_reads = 1;
        let calls = offer(10, 5, |key| rig.pads.get(&key).count()).await;
        assert_served(&calls);

        let is_slow = |call: &&Ended| call.ended_at - call.began_at > SECOND / 10;
        assert_eq!(calls.iter().filter(is_slow).count(), 1);

        // However long all reads have hung, the store is soon used again.
        rig.conditions.lock().hanging_reads = usize::MAX;
        offer(2, 150, |key| rig.pads.get(&(1_000 + key)).count()).await;
        rig.conditions.lock().hanging_reads = 0;
        assert_eq!(rig.pads.get(&99).count().await, Ok(0));
        sleep(60 * SECOND).await;

        // A store that is slower than the first timeout is usable all the same.
        rig.conditions.lock().latency = 12 * SECOND;
        let count = rig.pads.get(&100).count().timeout(40 * SECOND);
        assert_eq!(count.await, Ok(0));
    });
}
