//! Sagas that outlive their nodes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all, join3};
use greenroom::testkit::ClusterFault::{Crash, Pause, Stop};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_durable::backup::force_new_cluster;
use greenroom_durable::saga::{
    Aborted, HistoryEventKind, SagaDefinition, SagaError, SagaOutcome, SagaState, Sagas,
    StepContext, StepError,
};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage, RecordKey};
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::time::{Instant, advance, sleep, timeout};

use crate::orders::{Services, check_shipments, expected_outcome, run_order, start_all};
use crate::shop::{Deployment, VOTERS, assert_contains, start, stop, three_slow_voters};

const SECOND: Duration = Duration::from_secs(1);

type Nodes = SimulatedCluster<Sagas<u64>>;

/// Runs `test` on `nodes` nodes, once the shards have spread over them.
fn simulate(
    nodes: usize,
    seed: u64,
    services: fn() -> Services,
    test: impl AsyncFn(&Nodes, Services),
) {
    let current = Rc::new(RefCell::new(services()));
    let shared = Rc::clone(&current);
    let nodes = Simulation::new(nodes, async move |cluster: Cluster| {
        let services = shared.borrow().clone();
        cluster
            .sagas("orders", services.definition(cluster.node().name(), 1))
            .await
    });

    nodes
        .repeat_every(0)
        .configure(three_slow_voters)
        .run(seed..seed + 1, async |sim| {
            // The next run must not see the attempts of this one, even if this one panics.
            let _reset = Reset(&current, services);
            sleep(6 * SECOND).await;
            let services = current.borrow().clone();
            test(sim, services).await;
        });
}

struct Reset<'a>(&'a RefCell<Services>, fn() -> Services);

impl Drop for Reset<'_> {
    fn drop(&mut self) {
        self.0.replace(self.1());
    }
}

async fn start_alone(deployment: &mut Deployment) -> Cluster {
    start(deployment.builder("n1").voters([("n1", "n1:7000")])).await
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn every_order_runs_once_under_random_faults() {
    let moved = Cell::new(0);
    let services = || Services {
        latency: SECOND / 2,
        ..Services::default()
    };

    simulate(4, 0, services, async |sim, services| {
        let client = async |order: u64| {
            sleep(SECOND / 2 * order as u32).await;
            let start = async |orders: &Sagas<u64>| {
                let started = orders.start(order.to_string(), order).await;
                assert!(!matches!(started, Err(SagaError::DuplicateId)));
                started
            };
            sim.retry(start).await;
        };

        let outages = async {
            for failing in [&["pay"][..], &["ship"], &["reserve"], &[]] {
                services.set_failing(failing);
                sleep(7 * SECOND).await;
            }
        };

        // Most random faults are shorter than a lease, so this crash ensures a takeover.
        let crash = sleep(4 * SECOND).then(|()| sim.inject_for(Crash(3), 8 * SECOND));
        let faults = join(sim.inject_random_faults(25 * SECOND), crash);
        join3(join_all((0..50).map(client)), outages, faults).await;

        // This node never returns, and no request prompts the others to take over.
        sim.inject(Crash(1 + sim.seed() as usize % 3));
        let is_done = |order: &u64| match expected_outcome(*order) {
            SagaOutcome::Completed => services.attempted("ship").contains(order),
            SagaOutcome::Compensated => services.attempted("release").contains(order),
        };
        eventually("all are done", async || {
            (0..50).all(|order| is_done(&order))
        })
        .await;

        let orders = sim.node(0).await;
        for order in 0..50 {
            let outcome = run_order(&orders, order).await;
            assert_eq!(outcome.unwrap(), expected_outcome(order));
        }

        check_shipments(&orders, 0..50).await;
        moved.set(moved.get() + services.check());
    });
    assert!(moved.get() > 0, "no saga was taken over");
}

/// A simulated write takes 1 ms to become durable and 1 ms to be acknowledged, so a crash in each
/// millisecond falls before and after each write.
#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn order_survives_a_crash_at_any_write() {
    let services = Services::default();
    let shared = services.clone();

    let simulation = Simulation::new(1, async move |cluster: Cluster| {
        cluster.sagas("orders", shared.definition("n0", 1)).await
    });
    let config = "sharding = { shard_count = 1, lease_duration = '1s' }";
    let simulation = simulation.configure(move |_, builder| builder.toml(config));
    simulation.repeat_every(0).run(0..1, async |sim| {
        services.attempts.lock().clear();

        // Waits for the shard, so that the first order starts at once.
        sim.retry(async |orders| orders.in_flight().await).await;
        let mut started = Vec::new();
        for millis in 0.. {
            let mut was_interrupted = false;
            // The first completes, and the second is compensated.
            for (order, last_action) in [(4 * millis, "ship"), (4 * millis + 3, "release")] {
                let run = async |orders: &Sagas<u64>| run_order(orders, order).await;
                let first = timeout(Duration::from_millis(millis), sim.call(0, &run)).await;
                was_interrupted |= first.is_err();
                sim.inject_for(Crash(0), SECOND / 10).await;
                assert_eq!(sim.retry(run).await, expected_outcome(order));
                assert!(services.attempted(last_action).contains(&order));

                started.push(order);
            }

            if !was_interrupted {
                break;
            }
        }

        assert!(started.len() > 12, "too few crashes: {started:?}");
        check_shipments(&*sim.node(0).await, started).await;
        services.check();
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn sagas_leave_a_node_that_is_paused_killed_or_stopped() {
    simulate(5, 1, Services::default, async |sim, services| {
        services.set_failing(&["ship"]);
        let numbers = || (0..64).map(|order| order * 4);
        start_all(&*sim.node(4).await, numbers()).await;

        let running = async |nodes: usize| {
            let infos = (0..nodes).map(async |node| sim.cluster(node).await.inspect().await);
            let infos = join_all(infos).await;
            let sagas = infos.iter().filter_map(|info| info.sagas.get("orders"));
            sagas.map(|sagas| sagas.in_flight).sum::<usize>()
        };

        let has_taken_all = async |others: usize| {
            eventually("the others run all", async || running(others).await == 64).await;
        };
        sleep(SECOND).await;
        assert!(running(4).await < 64, "n4 runs no saga");

        sim.inject(Pause(4));
        has_taken_all(4).await;
        sleep(SECOND).await;
        sim.heal(&Pause(4));
        sleep(5 * SECOND).await;
        sim.inject(Crash(4));
        has_taken_all(4).await;

        assert!(running(3).await < 64, "n3 runs no saga");
        let left_at = Instant::now();
        sim.inject(Stop(3));
        has_taken_all(3).await;
        assert!(left_at.elapsed() < SECOND, "{:?}", left_at.elapsed());

        services.set_failing(&[]);
        let orders = sim.node(0).await;
        eventually("all finish", async || {
            orders.in_flight().await.unwrap().is_empty()
        })
        .await;
        check_shipments(&orders, numbers()).await;
        assert!(services.check() > 0);
    });
}

#[tokio::test(start_paused = true)]
async fn attempt_does_not_start_after_the_lease_has_expired() {
    let node = start_alone(&mut Deployment::default()).await;
    // Returns a handler that records its epochs. Its first attempt stalls the process beyond the
    // lease, while the attempt of the other step is ready to run.
    let stalling = |epochs: &Arc<Mutex<Vec<u64>>>| {
        let epochs = Arc::clone(epochs);
        move |step: StepContext<()>| {
            epochs.lock().push(step.idempotency_key().epoch);
            let is_first = epochs.lock().len() == 1;
            async move {
                if is_first {
                    advance(10 * SECOND).await;
                }
                Ok(())
            }
        }
    };

    let booked = Arc::default();
    let released = Arc::default();
    let refuse = async |_| Err::<(), _>(StepError::Refused("no funds".to_owned()));
    let trip = SagaDefinition::builder("trip")
        .compensatable("car", [], stalling(&booked), stalling(&released))
        .compensatable("room", [], stalling(&booked), stalling(&released))
        .pivot("pay", ["car", "room"], refuse, refuse);
    let trips = node.sagas("trips", trip.build().unwrap()).await.unwrap();
    assert!(trips.run("a", ()).await.unwrap().is_err());

    for epochs in [booked, released] {
        let epochs = epochs.lock();
        assert!(epochs[0] < epochs[1], "{epochs:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn confirmed_requests_survive_the_loss_of_all_processes() {
    simulate(3, 2, Services::default, async |sim, services| {
        let power_cycle = async || {
            join_all((0..3).map(|node| sim.inject_for(Crash(node), Duration::ZERO))).await;
        };
        services.set_failing(&["reserve"]);
        start_all(&*sim.node(0).await, 0..16).await;
        power_cycle().await;

        let orders = sim.node(1).await;
        assert_eq!(orders.in_flight().await.unwrap().len(), 16);

        let cancels = (0..16).map(|order| orders.cancel(order.to_string()));
        assert!(join_all(cancels).await.into_iter().all(Result::unwrap));

        power_cycle().await;
        services.set_failing(&[]);

        for order in 0..16 {
            let outcome = sim.node(2).await.outcome(order.to_string()).await;
            assert_eq!(outcome.unwrap(), Some(SagaOutcome::Compensated));
        }

        (1..3).for_each(|node| sim.inject(Crash(node)));
        let error = sim.node(0).await.run("late", 1).await.unwrap_err();
        assert_contains(&error.to_string(), &["unavailable", "\"orders\"", "quorum"]);
    });
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn any_node_inspects_cancels_and_resumes_a_saga() {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    let services = Services::default();
    let orders = join_all(nodes.iter().map(|node| services.orders(node, 1))).await;
    let admins: Vec<_> = nodes
        .iter()
        .map(|node| node.all_sagas()["orders"].clone())
        .collect();
    sleep(5 * SECOND).await;

    for (order, admin) in (0..).zip(&admins) {
        let id = format!("order/{order}");
        assert_eq!(admin.status(&id).await.unwrap(), None);
        assert_eq!(admin.outcome(&id).await.unwrap(), None);

        services.set_failing(&["reserve", "release"]);
        orders[0].start(&id, order).await.unwrap();
        let error = orders[1].start(&id, order + 1).await.unwrap_err();
        assert!(matches!(error, SagaError::DuplicateId), "{error}");
        assert!(admin.cancel(&id).await.unwrap());

        sleep(SECOND).await;
        let [saga] = &admin.in_flight().await.unwrap()[..] else {
            panic!("expected one saga");
        };

        assert_eq!(saga.failed_compensations, ["reserve"]);
        let state = admin.status(&id).await.unwrap();
        assert_eq!(state, Some(SagaState::Active(saga.clone())));

        // The caller waits for longer than an unavailable bucket is given.
        let repair = async {
            sleep(if order == 0 { 35 * SECOND } else { SECOND }).await;
            services.set_failing(&[]);
            assert!(admin.resume(&id).await.unwrap());
        };
        let (outcome, ()) = tokio::join!(orders[2].run(&id, order), repair);
        assert_eq!(outcome.unwrap(), Err(Aborted::Cancelled));
        assert!(!admin.cancel(&id).await.unwrap());

        let history = admin.history(&id).await.unwrap().unwrap();
        assert_eq!(
            history[1].kind,
            HistoryEventKind::AbortRequested(Aborted::Cancelled)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn older_release_suspends_the_sagas_that_it_cannot_resume() {
    let mut deployment = Deployment::default();
    let services = Services::default();
    services.set_failing(&["pay"]);

    let node = start_alone(&mut deployment).await;
    start_all(&services.orders(&node, 2).await, [0]).await;
    stop(&node).await;

    services.set_failing(&[]);
    let node = start_alone(&mut deployment).await;
    let orders = services.orders(&node, 1).await;
    let error = orders.run("0", 0).await.unwrap_err().to_string();
    assert_contains(&error, &["\"0\" is suspended", "with_previous_version"]);
    assert!(matches!(
        orders.resume("0").await,
        Err(SagaError::Suspended { .. })
    ));
    assert_eq!(node.inspect().await.sagas["orders"].stuck, ["0"]);
    assert_contains(
        &crate::shop::get(&node, "/cluster").await.1,
        &[r#""stuck":["*"]"#],
    );

    // The other sagas of its bucket run, and tell receivers that it is still open.
    start_all(&orders, 1..100).await;
    sleep(SECOND).await;
    assert_eq!(orders.in_flight().await.unwrap().len(), 1);

    let attempts = services.attempts.lock().clone();
    let first = &attempts[0].key;
    let mut later = attempts.iter().rev().map(|attempt| &attempt.key);
    let later = later.find(|key| key.executor == first.executor).unwrap();
    let mut open = later.open_below_watermark.iter();
    assert!(later.saga > first.saga && open.any(|span| (span.0..span.1).contains(&first.run)));

    stop(&node).await;

    let node = start_alone(&mut deployment).await;
    let orders = services.orders(&node, 2).await;
    assert_eq!(orders.run("0", 0).await.unwrap(), Ok(()));
    assert_eq!(services.attempted("notify"), [0].into());

    services.check();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn writes_are_batched_and_other_sagas_do_not_evict_an_id() {
    let node = start_alone(&mut Deployment::default()).await;
    let services = Services::default();
    let orders = services.orders(&node, 1).await;

    // These IDs hash to the first bucket.
    let is_first = |order: &u64| RecordKey::new(&order.to_string(), 0, 0).journal >> 60 == 0;
    let numbers: Vec<_> = (0..).filter(is_first).take(1_200).collect();
    for chunk in numbers.chunks(200) {
        start_all(&orders, chunk.iter().copied()).await;
        sleep(SECOND).await;
    }

    let entries = node.inspect().await.replicas["greenroom.events"].commit_index;
    assert!(entries < 600, "{entries} entries for about 4,800 writes");
    assert_eq!(orders.in_flight().await.unwrap(), []);

    for &order in &numbers[..10] {
        let outcome = run_order(&orders, order).await;
        assert_eq!(outcome.unwrap(), expected_outcome(order));
    }

    services.check();
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn finished_sagas_are_retained_and_expire_after_a_takeover() {
    let services = || Services {
        retention: Some(40 * SECOND),
        ..Services::default()
    };

    simulate(3, 1, services, async |sim, services| {
        start_all(&*sim.node(0).await, 0..64).await;
        sleep(3 * SECOND).await;
        sim.inject(Crash(0));
        sleep(30 * SECOND).await;

        let orders = sim.node(1).await;
        for order in 0..64 {
            let id = order.to_string();
            let outcome = expected_outcome(order);
            assert_eq!(run_order(&orders, order).await.unwrap(), outcome);
            assert_eq!(orders.outcome(&id).await.unwrap(), Some(outcome));

            let state = orders.status(&id).await.unwrap();
            assert_eq!(state, Some(SagaState::Finished(outcome)));
            assert!(orders.history(&id).await.unwrap().is_some());

            let error = orders.start(&id, order + 1).await.unwrap_err();
            assert!(matches!(error, SagaError::DuplicateId), "{error}");
        }

        services.check();

        sleep(35 * SECOND).await;
        for order in 0..64 {
            assert_eq!(orders.status(order.to_string()).await.unwrap(), None);
            assert_eq!(orders.history(order.to_string()).await.unwrap(), None);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn large_results_take_several_commits_and_larger_values_are_refused() {
    const PAGES: [&str; 4] = ["a", "b", "c", "d"];
    const SIZE: usize = 400_000;

    let mut deployment = Deployment::default();
    for is_first_run in [true, false] {
        let render = async |step: StepContext<String>| Ok("x".repeat(SIZE + step.input().len()));
        let report = SagaDefinition::builder("report").retriable("title", [], render);
        let report = PAGES
            .iter()
            .fold(report, |saga, page| saga.retriable(page, [], render));

        let report = report.retriable("send", PAGES, move |step| async move {
            let texts = PAGES.map(|page| step.output_of::<String>(page));
            let text = texts.into_iter().try_fold(None, |_, text| text)?;
            text.filter(|_| !is_first_run)
                .ok_or_else(|| StepError::unknown("not sent"))
        });

        let node = start_alone(&mut deployment).await;
        let reports = node.sagas("reports", report.build().unwrap()).await;
        let reports = reports.unwrap();

        // A restart does not end the backoff.
        reports.resume("a").await.unwrap();
        let result = timeout(10 * SECOND, reports.run("a", String::new())).await;
        let size = result.ok().map(|output| output.unwrap().unwrap().len());
        assert_eq!(size, (!is_first_run).then_some(SIZE));

        reports.start("b", "x".repeat(SIZE)).await.unwrap();
        sleep(SECOND).await;
        let status = format!("{:?}", reports.status("b").await.unwrap());
        assert_contains(&status, &["send", "its result could not be stored"]);

        let error = reports.start("c", "x".repeat(2 * SIZE)).await.unwrap_err();
        assert_contains(&error.to_string(), &["input of a saga", "has 8000"]);

        let id = "x".repeat(1_025);
        let error = reports.start(id, String::new()).await.unwrap_err();
        assert_contains(&error.to_string(), &["ID", "1 to 1024 bytes"]);

        stop(&node).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn recovered_cluster_has_higher_epochs_and_new_keys() {
    let mut deployment = Deployment::default();
    let services = Services::default();
    let backup = MemoryDisk::default();
    services.set_failing(&["ship"]);

    for numbers in [0..20, 20..40, 40..60] {
        let node = start_alone(&mut deployment).await;
        start_all(&services.orders(&node, 1).await, numbers.clone()).await;
        sleep(SECOND).await;
        stop(&node).await;

        if numbers.start == 0 {
            backup.copy_from(&deployment.disks["n1"].0);
        }
    }

    // The old cluster's later sagas and epochs are lost, but their keys are in use.
    force_new_cluster(1, &mut MemoryStorage::with_disk(&backup)).unwrap();
    deployment.disks["n1"].0.copy_from(&backup);
    services.set_failing(&[]);

    let node = start_alone(&mut deployment).await;
    node.resume_tasks().await.unwrap();
    let orders = services.orders(&node, 1).await;
    start_all(&orders, 60..80).await;

    for order in 0..20 {
        orders.resume(order.to_string()).await.unwrap();
    }

    sleep(SECOND).await;
    check_shipments(&orders, (0..20).chain(60..80)).await;
    services.check();
}
