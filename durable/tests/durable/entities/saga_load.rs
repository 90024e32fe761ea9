//! Sagas and tasks under load: backlogs, slow steps, a slow store and a small memory budget.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit;
use greenroom_durable::saga::{
    SagaDefinition, SagaDefinitionBuilder, SagaError, Sagas, SagasExt as _, StepConfig, StepContext,
};
use greenroom_durable::{DurableConfig, DurableEntities, EntityContext, StepError, entity};
use tokio::time::{Instant, sleep, sleep_until};

use super::limited_store::{Rig, SECOND};

const MIB: usize = 1 << 20;

fn run(budget: usize, scenario: impl AsyncFnOnce(&Rig)) {
    testkit::run(1, async |system| {
        scenario(&Rig::start(&system, budget, DurableConfig::default()).await).await;
    });
}

async fn open<O>(rig: &Rig, definition: SagaDefinitionBuilder<String, O>) -> Sagas<String, O> {
    let definition = definition.build().expect("a valid saga");
    let sagas = Sagas::open(&rig.runtime, "orders", definition).await;
    sleep(2 * SECOND).await;
    sagas.expect("the name is free")
}

/// Starts sagas of two steps, each of which takes `duration`.
async fn sagas_that_take(rig: &Rig, duration: Duration) -> Sagas<String> {
    let step = move |_| async move {
        sleep(duration).await;
        Ok(())
    };
    let steps = SagaDefinition::builder("order").retriable("a", [], step);
    open(rig, steps.retriable("b", ["a"], step)).await
}

/// Counts the attempts of tasks or steps, each of which takes 10 s.
#[derive(Default)]
struct Provider {
    running: AtomicUsize,
    peak: AtomicUsize,
    finished: AtomicUsize,
}

impl Provider {
    async fn serve(&self) -> Result<(), StepError> {
        let running = self.running.fetch_add(1, Ordering::Relaxed) + 1;
        self.peak.fetch_max(running, Ordering::Relaxed);
        sleep(10 * SECOND).await;

        self.running.fetch_sub(1, Ordering::Relaxed);
        self.finished.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Show {
    large: Arc<Provider>,
    small: Arc<Provider>,
}

#[entity(name = "shows", key = u32, state = u32)]
impl Show {
    #[message]
    async fn reserve(&self, work: Duration, ctx: &mut EntityContext<Self>) {
        if !work.is_zero() {
            sleep(work).await;
        }
        *ctx.state_mut() += 1;
    }

    #[message]
    fn sold(&self, ctx: &mut EntityContext<Self>) -> u32 {
        *ctx.state()
    }

    #[message]
    fn announce(&self, size: usize, ctx: &mut EntityContext<Self>) {
        ctx.run().print("x".repeat(size));
        ctx.run().post();
    }

    #[task]
    async fn print(&self, poster: String) -> Result<(), StepError> {
        drop(poster);
        self.large.serve().await
    }

    #[task]
    async fn post(&self) -> Result<(), StepError> {
        self.small.serve().await
    }
}

async fn shows(rig: &Rig, show: Show) -> DurableEntities<Show> {
    let shows = rig
        .runtime
        .start(DurableConfig::default(), move |_| show.clone());
    shows.await.expect("the name is free")
}

/// Starts sagas that reserve a seat of show 0, and give up after one failed attempt.
async fn bookings(rig: &Rig, shows: &DurableEntities<Show>, work: Duration) -> Sagas<String> {
    let once = StepConfig::default().max_attempts(1);
    let definition = SagaDefinition::builder("booking").compensatable_on(
        "reserve",
        [],
        shows,
        |_| 0,
        move |show, _| show.reserve(work),
        |show, _| show.sold(),
    );
    open(rig, definition.step_config("reserve", once)).await
}

#[test]
fn backlog_for_one_entity_is_worked_off_at_its_rate_and_lets_other_callers_through() {
    // The time of a handler, the number of orders, and the time that they need as messages. Those
    // of the fast one share writes of 2 ms.
    let cases = [
        (SECOND / 10, 300, 30 * SECOND),
        (SECOND, 20, 20 * SECOND),
        (Duration::ZERO, 1_000, SECOND / 2),
    ];
    for (work, orders, as_messages) in cases {
        run(1 << 30, async |rig| {
            let shows = shows(rig, Show::default()).await;
            let bookings = bookings(rig, &shows, work).await;

            let began_at = Instant::now();
            let book = |id: u32| bookings.run(id.to_string(), String::new());
            let other_caller = async {
                sleep(as_messages / 2).await;
                let asked_at = Instant::now();
                shows.get(&0).sold().await.unwrap();
                asked_at.elapsed()
            };
            let (results, delay) = join(join_all((0..orders).map(book)), other_caller).await;

            let elapsed = began_at.elapsed();
            assert!(results.iter().all(|result| matches!(result, Ok(Ok(())))));
            assert!(elapsed.mul_f64(0.8) <= as_messages, "{elapsed:?}");
            assert!(delay < SECOND.max(4 * work), "{delay:?}");
            assert_eq!(shows.get(&0).sold().await.unwrap(), orders);
        });
    }
}

#[test]
fn step_uses_no_attempt_behind_other_calls_but_does_if_its_handler_or_its_store_hangs() {
    run(1 << 30, async |rig| {
        let shows = shows(rig, Show::default()).await;
        let bookings = bookings(rig, &shows, Duration::ZERO).await;

        // They take longer than the timeout of a call, and than that of an attempt.
        let others = (0..8).map(|_| shows.get(&0).reserve(25 * SECOND).timeout(300 * SECOND));
        let booking = async {
            sleep(SECOND).await;
            bookings.run("late", String::new()).await
        };
        assert_eq!(join(join_all(others), booking).await.1.unwrap(), Ok(()));

        let behind = shows.get(&0).reserve(SECOND);
        let stall = async {
            bookings.start("stalled", String::new()).await.unwrap();
            rig.conditions.lock().busy_until = Instant::now() + 15 * SECOND;
            sleep(20 * SECOND).await;
        };
        drop(join(behind, stall).await);
        assert!(bookings.result("stalled").await.unwrap().is_err());
    });

    run(1 << 30, async |rig| {
        let shows = shows(rig, Show::default()).await;
        let bookings = bookings(rig, &shows, Duration::from_hours(1)).await;

        let aborted = bookings
            .run("hung", String::new())
            .await
            .unwrap()
            .unwrap_err();
        assert!(aborted.to_string().contains("call_timeout"), "{aborted}");
    });
}

#[test]
fn slow_steps_run_at_the_rate_that_they_allow_from_the_first_second() {
    run(1 << 30, async |rig| {
        let orders = sagas_that_take(rig, SECOND / 5).await;
        let next_id = Cell::new(0);

        let began_at = Instant::now();
        let caller = async |_| {
            for _ in 0..3 {
                let id = next_id.replace(next_id.get() + 1);
                orders
                    .run(id.to_string(), String::new())
                    .await
                    .unwrap()
                    .unwrap();
            }
        };
        join_all((0..200).map(caller)).await;

        let elapsed = began_at.elapsed();
        assert!(elapsed.mul_f64(0.9) <= 6 * SECOND / 5, "{elapsed:?}");
    });
}

#[test]
fn store_at_a_tenth_of_the_offered_rate_keeps_its_goodput_and_refused_sagas_never_start() {
    const SECONDS: u32 = 12;

    for step in [Duration::ZERO, SECOND / 5] {
        run(1 << 30, async |rig| {
            let orders = sagas_that_take(rig, step).await;
            rig.conditions.lock().change_cost = SECOND / 1_500;

            // Enough callers to keep the store busy show its capacity.
            let began_at = Instant::now();
            let warm_up = |id: u32| orders.run(format!("first-{id}"), String::new());
            join_all((0..300).map(warm_up)).await;
            let capacity = 300.0 / began_at.elapsed().as_secs_f64();

            let rate = (10.0 * capacity) as u32;
            let began_at = Instant::now();
            let mut calls = Vec::new();
            for id in 0..rate * SECONDS {
                sleep_until(began_at + SECOND * id / rate).await;
                let orders = orders.clone();
                calls.push(tokio::spawn(async move {
                    let result = orders.run(id.to_string(), String::new()).await;
                    (id, result, Instant::now())
                }));
            }

            let measured = began_at + 4 * SECOND..began_at + SECONDS * SECOND;
            let mut completed = 0_u32;
            let mut refused = Vec::new();
            for call in calls {
                match call.await.unwrap() {
                    (_, Ok(Ok(())), at) => completed += u32::from(measured.contains(&at)),
                    (id, Err(SagaError::Overloaded { .. }), _) => refused.push(id),
                    other => panic!("{other:?}"),
                }
            }

            let goodput = f64::from(completed) / f64::from(SECONDS - 4) / capacity;
            assert!(
                (0.9..1.3).contains(&goodput),
                "{goodput} of {capacity} with {step:?}"
            );
            assert!(
                refused.len() as u32 > rate * SECONDS * 3 / 4,
                "{}",
                refused.len()
            );
            for id in refused.into_iter().step_by(100) {
                assert_eq!(orders.status(id.to_string()).await.unwrap(), None);
            }
        });
    }
}

#[test]
fn large_tasks_wait_for_memory_and_do_not_hold_up_small_ones() {
    run(16 * MIB, async |rig| {
        let show = Show::default();
        let shows = shows(rig, show.clone()).await;
        for key in 0..60 {
            shows.get(&key).announce(100_000).await.unwrap();
        }

        sleep(11 * SECOND).await;
        assert_eq!(show.small.finished.load(Ordering::Relaxed), 60);

        // Each takes twice its size, of an eighth of the budget.
        sleep(100 * SECOND).await;
        assert_eq!(show.large.finished.load(Ordering::Relaxed), 60);
        assert!((6..=11).contains(&show.large.peak.load(Ordering::Relaxed)));
    });
}

#[test]
fn large_sagas_are_refused_while_they_fill_their_memory() {
    run(16 * MIB, async |rig| {
        let provider = Arc::new(Provider::default());
        let shared = Arc::clone(&provider);
        let step = move |_: StepContext<String>| {
            let provider = Arc::clone(&shared);
            async move { provider.serve().await }
        };
        let orders = open(
            rig,
            SagaDefinition::builder("order").retriable("print", [], step),
        )
        .await;

        for id in 0..200 {
            while let Err(error) = orders.start(id.to_string(), "x".repeat(50_000)).await {
                assert!(matches!(error, SagaError::Overloaded { .. }), "{error}");
                sleep(SECOND).await;
            }
        }

        sleep(11 * SECOND).await;
        assert_eq!(provider.finished.load(Ordering::Relaxed), 200);
        assert!((20..=42).contains(&provider.peak.load(Ordering::Relaxed)));
    });
}
