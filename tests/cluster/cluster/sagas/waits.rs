//! Sagas that sleep and wait for signals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::cluster::Cluster;
use greenroom::saga::{
    Aborted, SagaConfig, SagaDefinition, SagaError, SagaOutcome, SagaSignal, SagaState, Sagas,
    StepConfig, StepContext, StepError,
};
use greenroom::testkit::ClusterFault::{ClockAhead, Crash, SlowDisk};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{assert_contains, simulation, three_slow_voters};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

/// The number of cents.
const PAID: SagaSignal<u64> = SagaSignal::new("paid");
const REVIEWED: SagaSignal<String> = SagaSignal::new("reviewed");

/// The input is the number of seconds that the reservation takes, and the result is what was paid.
type Orders = Sagas<u32, u64>;

/// The actions that have taken effect for each saga.
type Calls = Arc<Mutex<BTreeMap<String, Vec<&'static str>>>>;

fn order(calls: &Calls, config: SagaConfig, timeout: Duration) -> SagaDefinition<u32, u64> {
    let note = |action| {
        let calls = Arc::clone(calls);
        move |step: &StepContext<u32>| {
            let mut calls = calls.lock();
            calls.entry(step.id().to_owned()).or_default().push(action);
        }
    };

    let [reserve, release, ship] = ["reserve", "release", "ship"].map(note);
    let reserve = move |step: StepContext<u32>| {
        let reserve = reserve.clone();
        async move {
            sleep(SECOND * *step.input()).await;
            reserve(&step);
            Ok(())
        }
    };

    let release = move |step| {
        release(&step);
        async { Ok(()) }
    };
    let ship = move |step| {
        ship(&step);
        async move { Ok(step.signal(PAID)?.expect("the signal has arrived")) }
    };

    let order = SagaDefinition::builder("order")
        .config(config)
        .compensatable("reserve", [], reserve, release)
        .wait_for(PAID, ["reserve"], timeout)
        .retriable("ship", ["paid"], ship);
    order.build().expect("a valid saga")
}

/// Runs `test` on `nodes` nodes. The first one runs no sagas, unless it is alone.
fn simulate(
    nodes: usize,
    (config, timeout): (SagaConfig, Duration),
    test: impl AsyncFn(&SimulatedCluster<Orders>, &Calls),
) {
    let calls = Calls::default();
    let noted = Arc::clone(&calls);
    let simulation = Simulation::new(nodes, async move |cluster: Cluster| {
        // A fault can make this fail, and the node then restarts.
        match cluster.node().name() {
            "n0" if nodes > 1 => cluster.saga_client("orders").await,
            _ => {
                cluster
                    .sagas("orders", order(&noted, config.clone(), timeout))
                    .await
            }
        }
    })
    .repeat_every(0);

    let simulation = match nodes {
        1 => simulation,
        _ => simulation.configure(three_slow_voters),
    };
    simulation.run(0..1, async |sim| {
        calls.lock().clear();
        test(sim, &calls).await;
    });
}

async fn waiting(sim: &SimulatedCluster<Orders>, node: usize) -> (usize, u64) {
    let info = sim.cluster(node).await.inspect().await;
    (info.sagas["orders"].in_flight, info.sagas["orders"].waiting)
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn sender_of_a_signal_learns_what_has_become_of_it() {
    simulate(3, (SagaConfig::default(), DAY), async |sim, calls| {
        let orders = sim.node(0).await;
        let pay = async |id, cents| orders.signal(id, PAID, cents).await;
        assert!(matches!(pay("early", 5).await, Err(SagaError::NotFound(_))));

        for id in ["early", "on time", "late", "cancelled"] {
            orders.start(id, 2).await.unwrap();
        }

        pay("early", 5).await.unwrap();
        sleep(3 * SECOND).await;
        let waiting = orders.waiting("cancelled", 10).await.unwrap();
        let ids: Vec<_> = waiting.iter().map(|saga| &*saga.id).collect();
        assert_eq!(ids, ["late", "on time"]);

        let status = orders.status("late").await.unwrap();
        assert_eq!(status, Some(SagaState::Active(waiting[0].clone())));
        assert_eq!(waiting[0].waiting[0].step, "paid");

        let unknown = orders.signal("on time", REVIEWED, String::new()).await;
        assert!(matches!(unknown, Err(SagaError::UnknownStep { .. })));

        let mistyped = orders.signal("on time", SagaSignal::new("paid"), "7".to_owned());
        assert!(matches!(mistyped.await, Err(SagaError::Input(_))));
        assert!(orders.cancel("cancelled").await.unwrap());

        join_all((1..3).map(|node| sim.inject_for(Crash(node), SECOND))).await;
        pay("on time", 7).await.unwrap();
        sim.fast_forward(DAY - 60 * SECOND).await;

        // These have finished, and still tell a repeat from another signal.
        for (id, cents) in [("early", 5), ("on time", 7)] {
            assert_eq!(orders.result(id).await.unwrap(), Ok(cents));
            pay(id, cents).await.unwrap();
            assert!(matches!(pay(id, 9).await, Err(SagaError::SignalConflict)));
        }

        assert!(matches!(
            pay("cancelled", 9).await,
            Err(SagaError::Finished)
        ));

        let timed_out = Aborted::TimedOut("paid".to_owned());
        assert_eq!(orders.result("late").await.unwrap(), Err(timed_out));
        assert!(matches!(
            pay("late", 9).await,
            Err(SagaError::SignalTimedOut)
        ));
        assert_eq!(calls.lock()["late"], ["reserve", "release"]);
        assert_eq!(orders.waiting("", 10).await.unwrap(), []);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn signal_or_its_timeout_wins_under_random_faults() {
    simulate(
        4,
        (SagaConfig::default(), 4 * SECOND),
        async |sim, calls| {
            let customer = async |number: u32| {
                let id = number.to_string();
                sleep(SECOND / 3 * number).await;
                sim.retry(async |orders| orders.start(&id, 0).await).await;
                sleep(3 * SECOND + SECOND / 4 * (number % 8)).await;

                let pay = async |orders: &Orders| match orders.signal(&id, PAID, 5).await {
                    Ok(()) => Ok(true),
                    Err(SagaError::SignalTimedOut) => Ok(false),
                    Err(error @ (SagaError::Unavailable(_) | SagaError::Stopped)) => Err(error),
                    Err(error) => panic!("{error}"),
                };
                sim.retry(pay).await
            };

            let customers = join_all((0..48).map(customer));
            let (accepted, _) = join(customers, sim.inject_random_faults(20 * SECOND)).await;
            sim.settle().await;

            for (number, is_accepted) in accepted.iter().enumerate() {
                let id = number.to_string();
                let result = sim.retry(async |orders| orders.result(&id).await).await;
                assert_eq!(result.is_ok(), *is_accepted, "{id}: {result:?}");
                let other = if *is_accepted { "release" } else { "ship" };
                assert!(!calls.lock()[&id].contains(&other), "{id}");
            }

            let is_race = accepted.contains(&true) && accepted.contains(&false);
            assert!(is_race || sim.seed() > 0, "{accepted:?}");
        },
    );
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn waiting_sagas_leave_memory_and_wake_up_within_the_limit() {
    let config = SagaConfig::default().max_running(16);
    simulate(1, (config, DAY), async |sim, calls| {
        let orders = sim.node(0).await;
        for number in 0..200 {
            orders.start(number.to_string(), 0).await.unwrap();
            sleep(SECOND / 100).await;
        }

        assert_eq!(waiting(sim, 0).await, (0, 200));
        let commits =
            async || sim.cluster(0).await.inspect().await.replicas["greenroom.events"].commit_index;
        let before = commits().await;
        sleep(60 * SECOND).await;
        assert_eq!(commits().await, before);

        sim.inject_for(Crash(0), SECOND).await;
        let orders = sim.node(0).await;
        assert_eq!(orders.in_flight().await.unwrap(), []);
        assert_eq!(waiting(sim, 0).await, (0, 200));

        let mut refused = 0;
        for number in 200..240 {
            match orders.start(number.to_string(), 30).await {
                Err(SagaError::Overloaded { .. }) => refused += 1,
                started => started.unwrap(),
            }
        }

        let (running, _) = waiting(sim, 0).await;
        assert!(
            running <= 16 && running + refused == 40,
            "{running}, {refused}"
        );

        sim.inject(ClockAhead(0, DAY));
        eventually("all have timed out", async || waiting(sim, 0).await.1 == 0).await;
        sleep(SECOND).await;

        let calls = calls.lock().clone();
        assert!((0..200).all(|order| calls[&order.to_string()] == ["reserve", "release"]));
        assert!(sim.cluster(0).await.inspect().await.sagas["orders"].throttled > 40);
    });
}

#[test]
fn deadline_ends_a_wait_and_does_not_limit_the_compensation() {
    let config = SagaConfig::default().deadline(DAY);
    simulate(1, (config, 7 * DAY), async |sim, calls| {
        let orders = sim.node(0).await;
        orders.start("a", 0).await.unwrap();
        sleep(SECOND).await;
        sim.fast_forward(DAY).await;
        assert_eq!(orders.result("a").await.unwrap(), Err(Aborted::Deadline));
        assert_eq!(calls.lock()["a"], ["reserve", "release"]);
    });
}

#[test]
fn saga_sleeps_continues_without_an_optional_signal_and_has_settings_per_step() {
    let setup = async |cluster: Cluster| {
        let hang = async |_| std::future::pending::<Result<(), StepError>>().await;
        let impatient = StepConfig::default()
            .attempt_timeout(SECOND)
            .max_attempts(2);

        let call = move |step: StepContext<bool>| async move {
            if *step.input() {
                hang(step).await
            } else {
                Ok(())
            }
        };

        let survey = SagaDefinition::builder("survey")
            .sleep("delay", [], 10 * SECOND)
            .compensatable("call", ["delay"], call, async |_| Ok(()))
            .step_config("call", impatient)
            .retriable("ask", ["call"], async |_| Ok(()))
            .wait_for_optional(REVIEWED, ["ask"], 20 * SECOND)
            .retriable("publish", ["reviewed"], async |step| {
                Ok(step.signal(REVIEWED)?)
            });

        cluster
            .sagas("surveys", survey.build().unwrap())
            .await
            .unwrap()
    };

    simulation(1, setup).run(0..1, async |sim| {
        let surveys = sim.node(0).await;
        surveys.start("answered", false).await.unwrap();
        surveys
            .signal("answered", REVIEWED, "good".to_owned())
            .await
            .unwrap();

        let started_at = Instant::now();
        let run = async |id, hangs| {
            let result = surveys.run(id, hangs).await.unwrap();
            (result, started_at.elapsed().as_secs_f64().round() as u64)
        };
        let ends = [("answered", false), ("ignored", false), ("absent", true)];
        let ends = join_all(ends.map(|(id, hangs)| run(id, hangs))).await;
        assert_eq!(
            ends[..2],
            [(Ok(Some("good".to_owned())), 10), (Ok(None), 30)]
        );

        let (aborted, seconds) = ends[2].clone();
        assert_contains(
            &aborted.unwrap_err().to_string(),
            &["`call`", "attempt_timeout"],
        );
        assert_eq!(seconds, 12);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saga_that_wakes_without_its_definition_is_suspended_until_that_returns() {
    let calls = Calls::default();
    let timeout = 20 * SECOND;

    let is_rolled_back = Arc::new(Mutex::new(false));
    let noted = Arc::clone(&calls);
    let is_old = Arc::clone(&is_rolled_back);
    let setup = async move |cluster: Cluster| {
        // Each bucket has room for one saga.
        let config = SagaConfig::default().max_running(1);
        let old = SagaDefinition::builder("order").config(config.clone());
        let is_old = *is_old.lock();
        let order = match is_old {
            true => old.retriable("ship", [], async |_| Ok(0)).build().unwrap(),
            false => order(&noted, config, timeout),
        };
        cluster.sagas("orders", order).await.unwrap()
    };

    simulation(1, setup).run(0..1, async |sim| {
        for id in ["a", "b"] {
            sim.node(0).await.start(id, 0).await.unwrap();
            sleep(SECOND).await;
        }

        for is_old in [true, false] {
            *is_rolled_back.lock() = is_old;
            sim.inject_for(Crash(0), SECOND).await;

            if is_old {
                sim.node(0).await.signal("b", PAID, 1).await.unwrap();
                let info = sim.cluster(0).await.inspect().await;
                assert_eq!(info.sagas["orders"].stuck, ["b"]);
            }

            sleep(timeout).await;
            let info = sim.cluster(0).await.inspect().await;
            assert_eq!(info.sagas["orders"].stuck.len(), 2 * usize::from(is_old));

            for number in (0..100).filter(|_| is_old) {
                let result = sim.node(0).await.run(number.to_string(), 0).await;
                assert_eq!(result.unwrap(), Ok(0));
            }
        }

        let result = sim.node(0).await.result("a").await.unwrap();
        assert_eq!(result, Err(Aborted::TimedOut("paid".to_owned())));
    });
}

#[test]
fn saga_keeps_the_deadline_with_which_it_started() {
    let calls = Calls::default();
    let deadline = Arc::new(Mutex::new(None));
    let noted = Arc::clone(&calls);
    let current = Arc::clone(&deadline);
    let setup = async move |cluster: Cluster| {
        let config = SagaConfig::default().deadline(*current.lock());
        cluster
            .sagas("orders", order(&noted, config, DAY))
            .await
            .unwrap()
    };

    simulation(1, setup).run(0..1, async |sim| {
        *deadline.lock() = None;
        sim.node(0).await.start("a", 0).await.unwrap();
        *deadline.lock() = Some(5 * SECOND);
        sim.inject_for(Crash(0), 10 * SECOND).await;

        let orders = sim.node(0).await;
        orders.signal("a", PAID, 5).await.unwrap();
        assert_eq!(orders.result("a").await.unwrap(), Ok(5));
        assert_eq!(orders.run("b", 0).await.unwrap(), Err(Aborted::Deadline));
    });
}

#[test]
fn compensation_cancels_the_attempt_in_flight() {
    simulate(1, (SagaConfig::default(), DAY), async |sim, calls| {
        let orders = sim.node(0).await;
        orders.start("a", 10).await.unwrap();
        sleep(SECOND).await;
        assert!(orders.cancel("a").await.unwrap());

        sleep(20 * SECOND).await;
        assert_eq!(calls.lock()["a"], ["release"]);
    });
}

#[test]
fn result_that_could_not_be_stored_is_not_taken_for_none() {
    let setup = async |cluster: Cluster| {
        let print = async |_: StepContext<()>| Ok(Some("x".repeat(1 << 20)));
        let report = SagaDefinition::builder("report").retriable("print", [], print);
        cluster
            .sagas("reports", report.build().unwrap())
            .await
            .unwrap()
    };

    simulation(1, setup).run(0..1, async |sim| {
        let error = sim.node(0).await.run("a", ()).await.unwrap_err();
        assert_contains(&error.to_string(), &["could not be stored"]);
    });
}

/// A connection allows 100,000 unanswered asks.
#[test]
#[ignore = "slow"]
fn callers_that_have_given_up_leave_room_for_other_asks_slow() {
    simulate(3, (SagaConfig::default(), DAY), async |sim, _| {
        let orders = sim.node(0).await;
        orders.start("a", 0).await.unwrap();

        for _ in 0..110 {
            let calls = join_all((0..1_000).map(|_| orders.result("a")));
            assert!(timeout(SECOND, calls).await.is_err());
        }
        orders.signal("a", PAID, 5).await.unwrap();
    });
}

#[test]
fn operator_is_told_of_the_effect_of_a_request_that_had_to_be_repeated() {
    simulate(1, (SagaConfig::default(), DAY), async |sim, _| {
        let orders = sim.node(0).await;
        for id in ["forced", "late"] {
            orders.start(id, 0).await.unwrap();
        }

        sleep(SECOND).await;

        // The write outlasts an attempt, so the next one finds a saga that has finished.
        sim.inject(SlowDisk(0, 3 * SECOND));
        let force = || orders.force_finish("forced", SagaOutcome::Completed);
        let list = async {
            sleep(SECOND).await;
            orders.in_flight().await.unwrap()
        };
        let (forced, listed) = join(force(), list).await;
        assert!(forced.unwrap() && listed.len() == 1, "{listed:?}");

        orders.set_timeout(SECOND);
        let started = Instant::now();
        let late = orders.signal("late", PAID, 1).await;
        assert!(matches!(late, Err(SagaError::Unavailable(_))), "{late:?}");
        assert!(started.elapsed() < 3 * SECOND);

        sim.settle().await;
        assert!(!force().await.unwrap());

        let error = orders.result("forced").await.unwrap_err();
        assert_contains(&error.to_string(), &["`force_finish` skipped"]);
    });
}
