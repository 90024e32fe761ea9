//! More sagas, asks and lock requests than their receivers can handle.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::Duration;

use axum::response::IntoResponse;
use futures::future::join_all;
use greenroom::codec::CodecError;
use greenroom::durable::CommandError;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::Partition;
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_durable::saga::{
    AdmissionConfig, SagaDefinition, SagaError, Sagas, StepContext, StepError,
};
use greenroom_resilience::Deadline;
use greenroom_support::logs::{Filter, Logs};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;

use crate::shop::{
    CounterCalls as _, Deployment, VOTERS, assert_contains, counters, simulation, start,
    wait_until_ready,
};

const SECOND: Duration = Duration::from_secs(1);

/// Handles 50 messages per second, like an entity that waits for a commit per message.
struct Stock;

#[actor(remote = "shop/stock@1")]
impl Stock {
    #[message]
    async fn reserve(&mut self, reply: Reply<()>) {
        sleep(SECOND / 50).await;
        reply.send(());
    }
}

/// Starts one node with sagas whose only step is `step`.
async fn sagas<F>(step: impl Fn(u64) -> F + Clone + Send + Sync + 'static) -> (Cluster, Sagas<u64>)
where
    F: Future<Output = Result<(), StepError>> + Send + 'static,
{
    let builder = Deployment::default().builder("n1");
    let node = start(builder.voters([("n1", "n1:7000")])).await;
    let step = move |ctx: StepContext<u64>| step(*ctx.input());
    let order = SagaDefinition::builder("order").retriable("step", [], step);
    let orders = node.sagas("orders", order.build().expect("a valid saga"));
    let orders = orders.await.expect("start the sagas");
    sleep(6 * SECOND).await;

    (node, orders)
}

/// Starts sagas of which every fourth needs the same [`Stock`], so 200 can finish per second.
async fn sagas_with_hot_key() -> (Cluster, Sagas<u64>) {
    let stock = System::new("warehouse").spawn("stock", || Stock).await;
    let stock = stock.expect("start the stock");
    sagas(move |order| {
        let stock = stock.clone();
        async move {
            match order % 4 {
                0 => stock.reserve().timeout(SECOND).await?,
                _ => sleep(SECOND / 50).await,
            }
            Ok(())
        }
    })
    .await
}

async fn sagas_that_take(duration: Duration) -> (Cluster, Sagas<u64>) {
    sagas(move |_| async move {
        sleep(duration).await;
        Ok(())
    })
    .await
}

async fn run(orders: &Sagas<u64>, order: u64) -> Result<(), SagaError> {
    orders.run(order.to_string(), order).await.map(drop)
}

/// Starts `rate` calls per second for `seconds`. Returns their results and latencies, in order.
async fn offer<F: Future<Output: Send> + Send + 'static>(
    rate: u32,
    seconds: u32,
    call: impl Fn(u64) -> F,
) -> Vec<(F::Output, Duration)> {
    let start = Instant::now();
    let mut calls = JoinSet::new();
    for index in 0..rate * seconds {
        let scheduled = start + SECOND * index / rate;
        tokio::time::sleep_until(scheduled).await;
        let call = call(index.into());
        calls.spawn(async move { (index, (call.await, scheduled.elapsed())) });
    }

    let mut results = calls.join_all().await;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

fn fixed_limit(limit: usize) -> AdmissionConfig {
    AdmissionConfig::default().concurrency(limit..=limit)
}

#[tokio::test(start_paused = true)]
async fn clients_share_the_delay_of_a_hot_key_under_an_upper_bound() {
    let (_node, orders) = sagas_with_hot_key().await;
    orders.set_admission(&fixed_limit(16)).unwrap();
    let next = RefCell::new(0..1_500);

    let latencies = RefCell::new(Vec::new());
    let start = Instant::now();
    let next_order = || next.borrow_mut().next();
    let client = async |_| {
        while let Some(order) = next_order() {
            let start = Instant::now();
            while let Err(error) = run(&orders, order).await {
                let SagaError::Overloaded { retry_after } = error else {
                    panic!("{error}");
                };
                sleep(retry_after).await;
            }

            latencies.borrow_mut().push(start.elapsed());
        }
    };

    join_all((0..100).map(client)).await;
    let mut latencies = latencies.into_inner();
    latencies.sort_unstable();

    let p50 = latencies[750];
    let p99 = latencies[1_485];
    let elapsed = start.elapsed();
    assert!(p99 <= p50 * 10, "p50 {p50:?}, p99 {p99:?}");
    assert!(elapsed < 1_500 * SECOND / 180, "took {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn excess_sagas_are_refused_at_once_and_never_start() {
    let (node, orders) = sagas_with_hot_key().await;
    orders.set_admission(&fixed_limit(16)).unwrap();
    let results = offer(700, 5, |order| {
        let orders = orders.clone();
        async move { run(&orders, order).await }
    });

    let mut refused = Vec::new();
    for (order, (result, latency)) in results.await.into_iter().enumerate() {
        match result {
            Ok(_) => assert!(latency < 3 * SECOND, "order {order} took {latency:?}"),
            Err(SagaError::Overloaded { retry_after }) => {
                assert!(latency < SECOND / 100, "refused after {latency:?}");
                assert!((SECOND / 2..3 * SECOND).contains(&retry_after));
                refused.push(order);
            }
            Err(error) => panic!("{error}"),
        }
    }

    assert!((2_000..2_600).contains(&refused.len()), "{}", refused.len());
    for order in &refused {
        assert_eq!(orders.status(order.to_string()).await.unwrap(), None);
    }

    let admission = node.inspect().await.sagas["orders"].admission;
    assert_eq!(
        (admission.refused, admission.queued),
        (refused.len() as u64, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn run_is_refused_while_a_receiver_fails_but_start_is_not() {
    let recovers_at = Instant::now() + 20 * SECOND;
    let (_node, orders) = sagas(move |_| async move {
        match Instant::now() < recovers_at {
            true => Err(StepError::unknown("too many requests")),
            false => Ok(()),
        }
    })
    .await;

    for order in 0..600 {
        orders.start(order.to_string(), order).await.unwrap();
    }
    sleep(2 * SECOND).await;
    let refused = run(&orders, 600).await;
    assert!(
        matches!(refused, Err(SagaError::Overloaded { .. })),
        "{refused:?}"
    );
    assert_eq!(orders.status("600").await.unwrap(), None);
    orders.start("601", 601).await.unwrap();

    tokio::time::sleep_until(recovers_at + 10 * SECOND).await;
    run(&orders, 600).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn cancelled_calls_count_until_their_sagas_finish() {
    let (_node, orders) = sagas_that_take(2 * SECOND).await;
    orders.set_admission(&fixed_limit(1)).unwrap();
    let start = Instant::now();
    timeout(SECOND, run(&orders, 1)).await.unwrap_err();
    orders.start("2", 2).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn calls_past_their_deadline_count_until_their_sagas_finish() {
    let (_node, orders) = sagas_that_take(2 * SECOND).await;
    orders.set_admission(&fixed_limit(1)).unwrap();
    let start = Instant::now();
    let result = Deadline::after(SECOND).scope(run(&orders, 1)).await;
    orders.start("2", 2).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 2);
    assert_contains(&result.unwrap_err().to_string(), &["caller's deadline"]);
}

#[tokio::test(start_paused = true)]
async fn retry_hint_is_bounded_for_any_target_wait() {
    for target_wait in [Duration::MAX, Duration::ZERO] {
        let (_node, orders) = sagas_that_take(8 * SECOND).await;
        let config = fixed_limit(1).target_wait(target_wait);
        orders.set_admission(&config).unwrap();

        let (_, second) = tokio::join!(run(&orders, 1), run(&orders, 2));
        let Err(SagaError::Overloaded { retry_after }) = second else {
            panic!("{second:?}");
        };

        let bounds = SECOND / 100..=10 * SECOND;
        assert!(bounds.contains(&retry_after), "{retry_after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn queued_calls_are_admitted_in_order_until_their_time_is_up() {
    let (_node, orders) = sagas_that_take(2 * SECOND).await;
    orders.set_admission(&fixed_limit(1)).unwrap();

    let start = Instant::now();
    let call = async |order| {
        let result = match order {
            1 => Deadline::after(SECOND).scope(run(&orders, order)).await,
            _ => run(&orders, order).await,
        };
        let is_refused = matches!(result, Err(SagaError::Overloaded { .. }));
        (is_refused, start.elapsed().as_secs())
    };

    let expected = [(false, 2), (true, 1), (false, 4), (false, 6), (true, 5)];
    assert_eq!(join_all((0..5).map(call)).await, expected);
}

#[tokio::test(start_paused = true)]
async fn long_running_sagas_do_not_exclude_others() {
    let (_node, orders) = sagas_that_take(50 * SECOND).await;
    orders.set_admission(&fixed_limit(2)).unwrap();

    for order in 0..10 {
        orders.start(order.to_string(), order).await.unwrap();
    }

    let late = async {
        sleep(11 * SECOND).await;
        orders.start("12", 12).await
    };
    let (first, second, late) = tokio::join!(run(&orders, 10), run(&orders, 11), late);
    first.and(second).and(late).unwrap();
}

#[tokio::test(start_paused = true)]
async fn steps_that_are_slow_but_not_overloaded_need_no_setting() {
    let (_node, orders) = sagas_that_take(SECOND / 2).await;
    let results = offer(80, 20, |order| {
        let orders = orders.clone();
        async move { run(&orders, order).await }
    });

    for (result, latency) in &results.await {
        assert!(
            result.is_ok() && *latency < SECOND * 6 / 10,
            "{result:?} after {latency:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_admission_config_changes_nothing() {
    let (_node, orders) = sagas_that_take(SECOND).await;
    let error = orders.set_admission(&fixed_limit(0)).unwrap_err();
    assert_eq!(error.key(), "concurrency");

    let config = fixed_limit(1).max_wait(Duration::ZERO);
    assert_eq!(orders.set_admission(&config).unwrap_err().key(), "max_wait");
    assert_eq!(orders.admission().limit, 16);
}

#[test]
fn overload_becomes_a_503_with_retry_after() {
    for (millis, seconds) in [(0, "1"), (100, "1"), (2_000, "2"), (2_001, "3")] {
        let retry_after = Duration::from_millis(millis);
        let command = CommandError::Overloaded {
            reason: "busy".to_owned(),
            retry_after,
        };
        let saga = SagaError::Overloaded { retry_after };

        // This is the conversion of `?` in a handler.
        let results: [axum::response::Result<()>; 2] = [Err(command.into()), Err(saga.into())];
        for response in results.map(IntoResponse::into_response) {
            assert_eq!(response.status(), 503);
            assert_eq!(response.headers()["retry-after"], seconds);
        }
    }

    let outage = CommandError::Unavailable("no quorum".to_owned()).into_response();
    assert_eq!(outage.status(), 503);
    assert!(!outage.headers().contains_key("retry-after"));
}

#[test]
fn only_the_cause_of_a_500_is_logged_as_an_error() {
    let logs = Logs::capture(Filter::AtLeast(Level::INFO));

    let undecodable = CommandError::Response(CodecError::new("unknown field"));
    assert_eq!(undecodable.into_response().status(), 500);
    let outage = CommandError::Unavailable("no quorum".to_owned());
    assert_eq!(outage.into_response().status(), 503);

    logs.assert_count(&["ERROR", "unknown field"], 1);
    logs.assert_count(&["no quorum"], 0);
}

/// A queue that drops only expired messages would handle each ask just as its caller times out.
#[tokio::test(start_paused = true)]
async fn overloaded_sharded_actor_answers_in_time() {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let stocks = nodes
        .iter()
        .map(|node| node.sharded_actors("stock", |_: &u32, _| Stock));
    let stocks: Vec<_> = join_all(stocks)
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect();

    wait_until_ready(&nodes).await;
    sleep(6 * SECOND).await;

    let mut answered = Vec::new();
    for (key, limit) in [(1, Some(SECOND)), (2, None)] {
        let results = offer(150, 15, |index| {
            let stock = stocks[index as usize % 3].get(&key).unwrap();
            async move {
                match limit {
                    Some(limit) => stock.reserve().timeout(limit).await,
                    None => stock.reserve().await,
                }
            }
        });

        let results = results.await;
        let last_seconds = results[1_500..].iter();
        answered.push(last_seconds.filter(|(result, _)| result.is_ok()).count());
    }

    assert!(
        answered.iter().all(|count| *count > 225),
        "{answered:?} of 250 possible"
    );
}

#[test]
fn isolated_entity_acknowledges_no_event_that_is_lost() {
    let was_in_flight = Cell::new(false);
    simulation(3, async |node: Cluster| counters(&node).await).run(0..2, async |sim| {
        let counters = sim.node(0).await;
        sleep(6 * SECOND).await;
        let calls = offer(300, 6, |index| {
            let call = counters.get(&(index % 6).to_string()).add(1);
            call.timeout(60 * SECOND)
        });

        let isolate = async {
            sleep(SECOND).await;
            let partition = Partition(vec![1 + sim.seed() as usize % 2]);
            sim.inject_for(partition, 3 * SECOND).await;
        };
        let (results, ()) = tokio::join!(calls, isolate);

        // These calls have ended before the partition. The failover may take any time.
        let usual = results[100..200]
            .iter()
            .map(|(_, latency)| *latency)
            .max()
            .unwrap();
        let mut counts = vec![Vec::new(); 6];
        for (index, (count, latency)) in results.into_iter().enumerate() {
            counts[index % 6].push(count.unwrap());
            was_in_flight.set(was_in_flight.get() || latency > 2 * usual);
        }

        // An entity that had lost an acknowledged event would repeat its count.
        for mut counts in counts {
            counts.sort_unstable();
            assert_eq!(counts, Vec::from_iter(1..=300_u64));
        }
    });
    assert!(was_in_flight.get(), "no write was in flight");
}

/// Twelve clients take a lock in a loop for 10 s, and give up each wait after `patience`. Returns
/// the time that each successful call took.
async fn contend_for_lock(patience: Duration) -> Vec<Duration> {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;

    let start = Instant::now();
    let is_held = Cell::new(false);
    let client = async |index: usize| {
        let lock = nodes[index % 3].lock("report").await.expect("a lock");
        let mut latencies = Vec::new();
        while start.elapsed() < 10 * SECOND {
            let called_at = Instant::now();
            let has_started = Cell::new(false);
            let task = async |_| {
                has_started.set(true);
                assert!(!is_held.replace(true), "the lock has two holders");
                sleep(SECOND / 20).await;
                is_held.set(false);
            };

            let mut call = pin!(lock.run(10 * SECOND, task));
            if timeout(patience, &mut call).await.is_err() {
                if !has_started.get() {
                    continue;
                }
                call.await.expect("hold the lock");
            }

            latencies.push(called_at.elapsed());
        }

        latencies
    };

    join_all((0..12).map(client)).await.concat()
}

#[tokio::test(start_paused = true)]
async fn no_waiter_for_a_lock_starves() {
    let latencies = contend_for_lock(60 * SECOND).await;
    let count = latencies.len();
    let max = latencies.into_iter().max().unwrap();
    assert!(
        count > 150 && max < 3 * SECOND,
        "{count} calls, up to {max:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn cancelled_waiters_do_not_block_a_lock() {
    let count = contend_for_lock(SECOND / 3).await.len();
    assert!(count > 40, "{count} calls");
}
