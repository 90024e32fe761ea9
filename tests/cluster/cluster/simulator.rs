//! `Simulation` itself: each fault has its effect, and each check can fail.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all, try_join_all};
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand, ReplicatedLog};
use greenroom::saga::{SagaDefinition, StepError};
use greenroom::testkit::ClusterFault::*;
use greenroom::testkit::{ExternalService, ServiceError, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom::unstable::sim::FaultMix;
use greenroom::unstable::testkit::SimulatedClusterExt;
use tokio::time::{Instant, sleep, timeout};
use tracing::Dispatch;
use tracing_subscriber::Registry;

use crate::shop::{Counter, CounterCalls as _, add, assert_contains, counters};

const SECOND: Duration = Duration::from_secs(1);

fn bare(nodes: usize) -> Simulation<Cluster> {
    Simulation::new(nodes, async |cluster| Ok::<_, !>(cluster)).repeat_every(0)
}

/// Returns the report of a simulation that must fail.
fn report<T: 'static>(
    simulation: Simulation<T>,
    test: impl AsyncFn(&SimulatedCluster<T>),
) -> String {
    let panic = catch_unwind(AssertUnwindSafe(|| simulation.run(0..1, test)));
    *panic.expect_err("it fails").downcast().expect("a message")
}

/// Writes record `index` to a local journal.
async fn write(cluster: &Cluster, index: u64) -> bool {
    let mut batch = WriteBatch::default();
    batch.put(0, index, vec![1]);
    cluster
        .journal("test")
        .expect("the node has a name")
        .write(batch)
        .await
        .is_ok()
}

#[test]
fn disk_faults_delay_lose_and_refuse_writes() {
    bare(1).run(0..1, async |sim| {
        sim.inject(SlowDisk(0, SECOND));
        let start = Instant::now();
        assert_eq!(
            sim.call(0, async |node| write(node, 0).await).await,
            Some(true)
        );
        assert!((SECOND..2 * SECOND).contains(&start.elapsed()));

        // The first crash precedes the sync, and the second only its acknowledgment.
        for (index, delay) in [(1, SECOND / 4), (2, SECOND * 3 / 4)] {
            sim.settle().await;
            sim.inject(SlowDisk(0, SECOND));
            let crash = async {
                sleep(delay).await;
                sim.inject(Crash(0));
            };
            let written = sim.call(0, async |node| write(node, index).await);
            assert_eq!(join(written, crash).await.0, None);
        }

        sim.settle().await;
        sim.inject(FullDisk(0));
        assert_ne!(
            sim.call(0, async |node| write(node, 3).await).await,
            Some(true)
        );

        sleep(3 * SECOND).await;
        sim.settle().await;
        let records = sim
            .node(0)
            .await
            .journal("test")
            .expect("the node has a name")
            .read_all(0)
            .await
            .unwrap();
        assert_eq!(records, [(0, vec![1]), (2, vec![1])]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn overlapping_faults_last_until_each_is_healed() {
    bare(3).run(0..1, async |sim| {
        let n0 = sim.node(0).await;
        let n1 = sim.node(1).await;
        let skew = || {
            n0.system()
                .wall_time()
                .duration_since(n1.system().wall_time())
        };
        sim.inject(ClockAhead(0, 3 * SECOND));
        sim.inject(ClockBehind(1, SECOND));
        assert_eq!(skew().unwrap(), 4 * SECOND);

        sim.heal(&ClockAhead(0, 3 * SECOND));
        assert_eq!(skew().unwrap(), SECOND);

        let is_ready = async || {
            sleep(4 * SECOND).await;
            let readiness = sim.call(0, async |node| node.readiness().await.is_ok());
            timeout(SECOND, readiness).await == Ok(Some(true))
        };

        let faults = [
            Partition(vec![0]),
            PartialPartition(0, 1),
            OneWayPartition(2, 0),
            Pause(0),
            Crash(0),
        ];
        faults.iter().for_each(|fault| sim.inject(fault.clone()));

        // Each heal leaves the node without a quorum.
        for healed in [&faults[4..], &faults[3..4], &faults[..1]] {
            healed.iter().for_each(|fault| sim.heal(fault));
            assert!(!is_ready().await, "{healed:?}");
        }

        sim.settle().await;
        assert!(is_ready().await);
    });
}

#[test]
fn service_faults_have_their_effects() {
    let counter = ExternalService::<u32>::new("counter");
    bare(1).service(&counter).run(0..2, async |sim| {
        let cases = [
            (ServiceSlow("counter", SECOND), Ok(()), 1, 1_010),
            (ServiceDown("counter"), Err(ServiceError::Refused), 1, 5),
            (
                ServiceLosesReplies("counter"),
                Err(ServiceError::TimedOut),
                2,
                1_005,
            ),
        ];

        for (fault, result, count, millis) in cases {
            sim.inject(fault.clone());
            let start = Instant::now();
            assert_eq!(counter.call(|count| *count += 1).await, result);
            assert_eq!(start.elapsed().as_millis(), millis);
            assert_eq!(counter.inspect(|count| *count), count);

            sim.heal(&fault);
        }
    });
}

#[test]
fn slow_request_arrives_after_its_node_has_crashed() {
    let counter = ExternalService::<u32>::new("counter");
    bare(1).service(&counter).run(0..1, async |sim| {
        sim.inject(ServiceSlow("counter", 20 * SECOND));
        let call = sim.call(0, async |_| counter.call(|count| *count += 1).await);
        let crash = async {
            sleep(SECOND).await;
            sim.inject(Crash(0));
        };
        assert_eq!(join(call, crash).await.0, None);
        assert_eq!(counter.inspect(|count| *count), 0);

        sim.settle().await;
        assert_eq!(counter.inspect(|count| *count), 1);
    });
}

#[test]
fn late_request_is_executed_after_its_retry() {
    let service = ExternalService::<Vec<u32>>::new("service");
    bare(1).service(&service).run(0..1, async |sim| {
        let call = async |number| service.call(move |calls| calls.push(number)).await;
        let fault = ServiceLateRequests("service", 3 * SECOND);
        sim.inject(fault.clone());
        assert_eq!(call(1).await, Err(ServiceError::TimedOut));
        assert_eq!(call(2).await, Ok(()));

        sim.heal(&fault);
        sleep(2 * SECOND).await;
        assert_eq!(service.inspect(Vec::clone), [2]);

        sleep(SECOND).await;
        assert_eq!(service.inspect(Vec::clone), [2, 1]);

        // This delay exceeds the settle timeout.
        sim.inject(ServiceLateRequests("service", 3_600 * SECOND));
        assert_eq!(call(3).await, Err(ServiceError::TimedOut));

        sim.settle().await;
        assert_eq!(service.inspect(Vec::clone), [2, 1, 3]);
    });
}

/// Returns the time and the text of each line in the first section of `report`.
fn commands_and_steps(report: &str) -> Vec<(f64, &str)> {
    let section = report.split_once("last commands and saga steps:\n");
    let (before, section) = section.expect("the report has the section");
    assert!(!before.contains("last events of"), "{report}");

    let lines = section.lines().map_while(|line| line.strip_prefix("  "));
    let lines = lines.map(|line| line.trim().split_once("s n").expect("a time and a node"));
    Vec::from_iter(lines.map(|(time, text)| (time.parse().expect("seconds"), &text[2..])))
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn late_attempts_arrive_after_their_retries_although_their_nodes_have_crashed() {
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    let report = report(Simulation::new(3, setup), async |sim| {
        (0..3).for_each(|node| sim.inject(LateAttempts(node, 3_600 * SECOND)));
        let call = sim.node(0).await.get("a").forward("b".to_owned(), 1);
        call.request_id("first").await.unwrap();
        sleep(2 * SECOND).await;
        (0..3).for_each(|node| sim.inject(Crash(node)));
        sim.settle().await;
        panic!("b has {}", add(&*sim.node(0).await, "b", 0).await);
    });
    assert_contains(&report, &["b has 1"]);

    let lines = commands_and_steps(&report);
    let time = |text| {
        let line = lines.iter().find(|line| line.1.contains(text));
        line.unwrap_or_else(|| panic!("expected {text:?} in {report}"))
            .0
    };
    let call = time("\"first\" is ") - time("\"first\" replies");
    let message = time("is skipped as a repeat") - time("is handled");
    assert!(call > 5.0 && message > 5.0, "{report}");
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn late_attempt_arrives_after_its_delay() {
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    let report = report(Simulation::new(3, setup), async |sim| {
        sim.inject(LateAttempts(0, 2 * SECOND));
        assert_eq!(add(&*sim.node(0).await, "a", 1).await, 1);
        sleep(3 * SECOND).await;
        panic!("the end");
    });

    let [retry, late] = commands_and_steps(&report)[..] else {
        panic!("expected two attempts in {report}");
    };

    assert!(late.1.ends_with("is answered as a repeat"), "{report}");
    assert!((1.5..2.1).contains(&(late.0 - retry.0)), "{report}");
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn random_faults_include_late_attempts_and_requests() {
    let service = ExternalService::<Vec<u32>>::new("service");
    let has_late_attempt = Cell::new(false);

    let has_late_request = Cell::new(false);
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    let simulation = Simulation::new(1, setup).service(&service).repeat_every(0);
    simulation.run(0..5, async |sim| {
        let probe = async |number: u32| {
            sleep(SECOND / 50 * number).await;

            // Too short for a retry, so the error is that of the first attempt.
            let add = sim.call(0, async |node| {
                node.get("a").add(1).timeout(SECOND / 1_000).await
            });
            if let Some(Err(error)) = add.await {
                has_late_attempt
                    .update(|was_seen| was_seen || error.to_string().contains("is delayed"));
            }

            let result = service.call(move |calls| calls.push(number)).await;
            let is_executed = service.inspect(|calls| calls.contains(&number));
            has_late_request.update(|was_seen| {
                was_seen || (result == Err(ServiceError::TimedOut) && !is_executed)
            });
        };

        join(
            sim.inject_random_faults(2 * SECOND),
            join_all((0..100).map(probe)),
        )
        .await;
    });
    assert_eq!(
        (has_late_attempt.get(), has_late_request.get()),
        (true, true)
    );
}

struct Sleeper;

#[entity(name = "sleepers", state = u32)]
impl Sleeper {
    #[message]
    async fn nap(&self, duration: Duration, padding: String) {
        sleep(duration).await;
        drop(padding);
    }
}

fn sleepers(nodes: usize) -> Simulation<DurableEntities<Sleeper>> {
    let setup = async |cluster: Cluster| cluster.durable::<Sleeper>(|_| Sleeper).await;
    Simulation::new(nodes, setup)
}

async fn refused_calls(cluster: &Cluster) -> u64 {
    let samples = &cluster.inspect().await.statistics["entity_runtimes"]["entities"];
    let name = "greenroom_entity_calls_refused_total";
    let refusals = samples.iter().filter(|sample| sample.name == name);
    refusals.map(|sample| sample.value).sum()
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn burst_causes_refusals_but_no_election_and_no_shard_move() {
    sleepers(3).run(0..1, async |sim| {
        let cluster = sim.cluster(0).await;
        let terms_and_owners = async || {
            let info = cluster.inspect().await;
            let terms = Vec::from_iter(info.replicas.values().map(|replica| replica.term));
            (terms, info.shards["sleepers"].clone())
        };

        // The first nodes to start take all shards, and then pass some on.
        sleep(6 * SECOND).await;
        let before = terms_and_owners().await;

        sim.inject_for(Burst(0), 5 * SECOND).await;
        let refused = refused_calls(&cluster).await;
        assert!((1_500..3_500).contains(&refused), "{refused} of 4,500");

        // A node gets only 16 of these at a time, unless it answers the probes.
        let sleepers = sim.node(0).await;
        let nap = |key: u32| sleepers.get(&key.to_string()).nap(SECOND, String::new());
        let naps = timeout(2 * SECOND, try_join_all((0..300).map(nap))).await;
        assert!(matches!(naps, Ok(Ok(_))), "{naps:?}");

        sim.settle().await;
        assert_eq!(terms_and_owners().await, before);
        let (_, owners) = before;
        assert!(owners.contains(&Some("n1".to_owned())), "{owners:?}");
    });
}

#[test]
fn short_burst_leaves_nothing_behind() {
    sleepers(1).run(0..1, async |sim| {
        sim.inject_for(Burst(0), SECOND / 10).await;
        assert_eq!(refused_calls(&sim.cluster(0).await).await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_that_still_refuses_calls_after_a_burst_is_reported() {
    let simulation = sleepers(1).configure(|_, builder| builder.toml("memory.budget = '64MiB'"));
    let report = report(simulation.repeat_every(0), async |sim| {
        sim.inject_for(Burst(0), SECOND / 10).await;

        // The window shrinks again, so that some of the next calls must wait.
        sleep(10 * SECOND).await;

        // These fill the memory for calls that wait.
        let system = sim.cluster(0).await.system().clone();
        let sleepers = sim.node(0).await;
        for key in 0..200 {
            let sleeper = sleepers.get(&key.to_string());
            let nap = sleeper.nap(60 * SECOND, "z".repeat(100_000));
            system.spawn_task(nap.timeout(60 * SECOND).map(drop));
        }
        sleep(SECOND).await;
    });
    assert_contains(&report, &["n0 still refuses calls after a burst"]);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn random_faults_include_bursts() {
    let has_burst = Cell::new(false);
    sleepers(1).repeat_every(0).run(0..8, async |sim| {
        let watch = async {
            for _ in 0..100 {
                // The test makes no calls of its own.
                let info = sim.cluster(0).await.inspect().await;
                let kind = info.statistics.get("entity_runtimes");
                let mut samples = kind.into_iter().flat_map(|kind| kind.values().flatten());
                let has_calls = samples.any(|sample| sample.name.ends_with("calls_waiting"));
                has_burst.update(|was_seen| was_seen || has_calls);
                sleep(SECOND / 50).await;
            }
        };
        _ = join(
            sim.inject_random_faults(2 * SECOND),
            timeout(2 * SECOND, watch),
        )
        .await;
    });
    assert!(has_burst.get());
}

struct Till;

#[entity(name = "tills", state = u32)]
impl Till {
    #[message]
    fn take(&self, secret: String, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        ctx.set_timer("close", Schedule::after(Duration::ZERO))
            .close();
        secret.is_empty().then_some(()).ok_or(secret)
    }

    #[message]
    fn close(&self) {}

    #[message]
    fn jam(&self) -> ActorResult {
        Err(Failure::message("jammed"))
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn report_starts_with_the_last_commands_and_steps() {
    let setup = async |cluster: Cluster| {
        let refuse = async |_| Err::<(), _>(StepError::Refused("hunter2".to_owned()));
        let saga = SagaDefinition::<()>::builder("order")
            .compensatable("reserve", [], async |_| Ok(()), async |_| Ok(()))
            .compensatable("pay", ["reserve"], refuse, async |_| Ok(()));
        let orders = cluster.sagas("orders", saga.build().unwrap()).await?;
        let tills = cluster.durable::<Till>(|_| Till).await?;
        Ok::<_, greenroom::cluster::ClusterError>((orders, tills))
    };

    let report = report(Simulation::new(3, setup), async |sim| {
        let (orders, tills) = &*sim.node(0).await;
        for _ in 0..20 {
            tills.get("b").close().await.unwrap();
        }

        let till = tills.get("a");
        for _ in 0..2 {
            let take = till.take(String::new()).request_id("7");
            take.await.unwrap().unwrap();
            sleep(SECOND).await;
        }

        till.take("hunter2".to_owned()).await.unwrap().unwrap_err();
        till.jam().await.unwrap_err();
        orders.run("9", ()).await.unwrap().unwrap_err();
        panic!("the end");
    });

    let lines = commands_and_steps(&report);
    assert!(lines.is_sorted_by_key(|line| line.0), "{report}");

    let mut expected = vec!["entity tills/b: call Close replies"; 12];
    expected.extend([
        "entity tills/a: call Take with request ID \"7\" replies",
        "entity tills/a: timer Close is handled",
        "entity tills/a: call Take with request ID \"7\" is answered as a repeat",
        "entity tills/a: call Take returns an Err",
        "entity tills/a: call Jam fails",
        "saga orders/9: execute reserve succeeds",
        "saga orders/9: execute pay is refused",
        "saga orders/9: compensate reserve succeeds",
    ]);
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line.1)), expected);
    assert_contains(&report, &["last events of n0:"]);
    assert!(!report.contains("hunter2"), "{report}");
}

/// With a subscriber for each process, every seed would take longer than the one before.
#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn all_runs_and_processes_of_a_node_share_one_subscriber() {
    // Keeping them alive prevents the reuse of their addresses.
    let subscribers = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&subscribers);
    let setup = async move |_| {
        let subscriber = tracing::dispatcher::get_default(Dispatch::clone);
        seen.borrow_mut().push(subscriber);
        Ok::<_, !>(())
    };

    Simulation::new(3, setup).run(0..2, async |sim| {
        sim.inject(Crash(0));
        sim.settle().await;
    });

    let address = |subscriber: &Dispatch| {
        let registry = subscriber.downcast_ref::<Registry>();
        ptr::from_ref(registry.expect("the simulation has set a subscriber"))
    };
    let distinct = BTreeSet::from_iter(subscribers.borrow().iter().map(address));
    assert_eq!(distinct.len(), 3);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn nodes_that_restart_during_a_skip_stay_paused() {
    bare(3).run(0..1, async |sim| {
        for fault in [Crash(0), Stop(1)] {
            sim.inject_for(fault, 3 * SECOND).await;
            let before = sim.network_writes();
            sim.fast_forward(20 * SECOND).await;
            assert_eq!(sim.network_writes(), before);
            sim.settle().await;
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_a_disk_that_has_failed_excuses_a_fatal_error() {
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    Simulation::new(1, setup).run(0..1, async |sim| {
        let system = sim.cluster(0).await.system().clone();
        sim.inject(SlowDisk(0, 11 * SECOND));
        let counter = sim.node(0).await.get("a");
        assert!(counter.add(1).await.is_err());
        assert!(system.terminated().await.failure().is_some());
    });

    let report = report(bare(1), async |sim| {
        sim.inject_for(FullDisk(0), Duration::ZERO).await;
        let failure = Failure::message("no license");
        sim.node(0).await.system().fail(failure);
        sleep(SECOND).await;
    });
    assert_contains(&report, &["n0 fails", "no license"]);
}

#[test]
fn caught_panic_fails_the_run_unless_it_is_allowed() {
    let test = async |sim: &SimulatedCluster<Cluster>| {
        let task = async { panic!("paid twice") };
        assert!(sim.node(0).await.system().spawn_task(task).await.is_err());
    };
    let parts = ["the code at ", "simulator.rs:", "panicked: paid twice"];
    assert_contains(&report(bare(1), test), &parts);

    bare(1).allow_panics().run(0..1, test);
}

struct Solver;

#[actor]
impl Solver {
    #[message]
    fn solve(&self, job: u32) -> u32 {
        // The two runs of a seed compare their logs, and so the order of the threads.
        tracing::info!(job, worker = std::thread::current().name(), "solving");
        2 * job
    }
}

#[test]
fn blocking_pool_is_deterministic_and_restarts_with_its_node() {
    let setup = async |cluster: Cluster| {
        let solvers = cluster.system().blocking_pool("solvers", 4, || Solver);
        solvers.await
    };

    Simulation::new(1, setup).run(0..1, async |sim| {
        for _ in 0..2 {
            let solvers = sim.node(0).await;
            let results = try_join_all((0..50).map(|job| solvers.solve(job))).await;
            assert_eq!(results.unwrap(), Vec::from_iter((0..100).step_by(2)));

            sim.inject(Crash(0));
            sleep(SECOND).await;
            sim.heal(&Crash(0));
            sim.settle().await;
        }
    });
}

struct Auditor;

#[actor(remote = "shop/auditor@1")]
impl Auditor {
    #[message]
    fn audit(&mut self) {}
}

#[test]
fn release_can_drop_a_singleton() {
    let setup = async |cluster: Cluster| cluster.singleton("auditor", |_| Auditor).await.map(drop);
    Simulation::new(1, setup).run(0..1, async |sim| {
        sim.rolling_restart(async |_| Ok::<_, !>(())).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn rolling_restart_runs_the_new_release_on_the_old_data() {
    let release =
        |number: u32| async move |cluster: Cluster| Ok::<_, !>((number, counters(&cluster).await));
    Simulation::new(3, release(1)).run(0..1, async |sim| {
        add(&sim.node(0).await.1, "a", 5).await;
        sim.rolling_restart(release(2)).await;
        sim.inject_for(Crash(1), SECOND).await;

        for node in 0..3 {
            let (number, counters) = &*sim.node(node).await;
            assert_eq!((*number, add(counters, "a", 0).await), (2, 5));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn request_that_outlasts_the_attempt_timeout_needs_a_longer_one() {
    let slow = async |sim: &SimulatedCluster<Cluster>| {
        let request = async |_: &Cluster| timeout(10 * SECOND, sleep(6 * SECOND)).await;
        sim.retry(request).await;
    };
    let report = report(bare(1).time_limit(15 * SECOND), slow);
    assert_contains(&report, &["no response within 5s; see `attempt_timeout`"]);

    bare(1).attempt_timeout(7 * SECOND).run(0..1, slow);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn failure_is_shrunk_to_the_fault_that_causes_it() {
    let counter = ExternalService::<u32>::new("counter");
    let report = report(bare(1).service(&counter), async |sim| {
        let mut mix = FaultMix::new(1, SECOND);
        for _ in 0..8 {
            mix = mix
                .with(1, |_| Pause(0))
                .with(1, |_| ServiceDown("counter"));
        }

        let calls = async {
            for call in 0..200 {
                assert!(counter.call(|_| ()).await.is_ok(), "call {call} failed");
            }
        };
        join(sim.inject_mix(&mix), calls).await;
        panic!("another failure");
    });

    let parts = [
        "seed 0 fails: call ",
        "it needs 1 of the ",
        ": counter is down\nlast events of counter:",
        "refuses a call",
        "last events of n0:",
        "became Raft leader",
    ];
    assert_contains(&report, &parts);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn shrinking_does_not_switch_to_another_assertion() {
    let counter = ExternalService::<u32>::new("counter");
    let report = report(bare(1).service(&counter), async |sim| {
        let mix = FaultMix::new(1, SECOND).with(8, |_| ServiceDown("counter"));
        let calls = async {
            for _ in 0..200 {
                let _ = counter.call(|count| *count += 1).await;
            }
        };
        join(sim.inject_mix(&mix), calls).await;
        assert_eq!(counter.inspect(|count| *count), 200);
        assert_eq!(sim.seed(), 1);
    });
    assert_contains(&report, &["right: 200", "it needs 1 of the "]);
}

#[test]
fn nondeterministic_data_is_reported_without_traffic() {
    let service = ExternalService::<u64>::new("keys");
    let runs = Cell::new(0);
    for (is_event, expected) in [(false, "keys ends with 1"), (true, "of counters ends with")] {
        let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
        let report = report(Simulation::new(1, setup).service(&service), async |sim| {
            let run = runs.replace(runs.get() + 1);
            match is_event {
                true => _ = add(&*sim.node(0).await, "a", run).await,
                false => service.call(move |key| *key = run).await.unwrap(),
            }
        });
        assert_contains(&report, &["two runs of seed 0 differ", expected]);
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn nondeterminism_is_reported_with_the_first_difference() {
    let setup = async |cluster: Cluster| cluster.log::<KeyValue>("prices").await;
    let runs = Cell::new(0);
    let report = report(Simulation::new(3, setup), async |sim| {
        sleep(SECOND / 10 * runs.replace(runs.get() + 1)).await;
        let read = async |log: &ReplicatedLog<KeyValue>| log.read(|_| ()).await;
        sim.retry(read).await;
    });

    let parts = [
        "two runs of seed 0 differ",
        "first run:",
        "sends",
        "HashMap",
    ];
    assert_contains(&report, &parts);
}

struct Stuck;

#[entity(name = "stuck", state = u32)]
impl Stuck {
    /// Sets a timer whose handler fails, and sends to a type that no node hosts.
    #[message]
    fn begin(&self, ctx: &mut EntityContext<Self>) {
        let now = Schedule::after(Duration::ZERO);
        ctx.set_timer("remind", now).remind();
        ctx.send::<Counter>("b").add(1);
    }

    #[message]
    fn remind(&self) -> ActorResult {
        Err(Failure::message("down"))
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn unfinished_work_is_listed() {
    let simulation = bare(1).settle_timeout(5 * SECOND);
    let report = report(simulation, async |sim| {
        let node = sim.node(0).await;
        let fail = async |_| Err::<(), _>(StepError::Unknown("down".to_owned()));
        let saga = SagaDefinition::<()>::builder("order").retriable("ship", [], fail);
        let orders = node.sagas("orders", saga.build().unwrap()).await.unwrap();
        orders.start("7", ()).await.unwrap();

        let stuck = node.durable::<Stuck>(|_| Stuck).await.unwrap();
        stuck.get("a").begin().await.unwrap();
        sleep(SECOND).await;
    });

    let parts = [
        "has not settled 5s after the last fault",
        "saga orders/7 is running",
        "a timer from stuck/a to stuck/a is not delivered",
        "a message from stuck/a to counters/b is not delivered",
    ];
    assert_contains(&report, &parts);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn settle_waits_for_the_timers_of_shards_between_two_owners() {
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    let simulation = Simulation::new(3, setup).repeat_every(0);
    simulation.run(0..1, async |sim| {
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
        for (round, fault) in (1..).zip([Crash(1), Crash(2), Stop(1)]) {
            let counters = sim.node(0).await;
            let timers = keys.map(async |key| counters.get(key).add_after(SECOND / 10, 1).await);
            assert!(join_all(timers).await.iter().all(Result::is_ok));

            sim.inject_for(fault.clone(), SECOND / 10).await;
            sim.settle().await;
            let counts = join_all(keys.map(|key| add(&counters, key, 0)));
            let counts = timeout(SECOND / 4, counts).await;
            assert_eq!(counts, Ok(vec![round; keys.len()]), "{fault}");
        }
    });
}

#[test]
fn lost_write_is_reported() {
    let setup = async |cluster: Cluster| Ok::<_, !>(counters(&cluster).await);
    let report = report(Simulation::new(1, setup), async |sim| {
        let backup = greenroom::unstable::journal::MemoryDisk::default();
        let [disk, _] = sim.disks(0);
        backup.copy_from(&disk);
        add(&*sim.node(0).await, "a", 1).await;
        sim.inject(Crash(0));
        disk.copy_from(&backup);
    });
    assert_contains(&report, &["of log \"greenroom.", "and then lost"]);
}

#[test]
fn loss_of_all_data_is_reported_although_the_terms_repeat() {
    let setup = async |cluster: Cluster| cluster.log::<KeyValue>("prices").await;
    let report = report(Simulation::new(1, setup), async |sim| {
        for name in ["first", "second"] {
            let put = KvCommand::Put(name.to_owned(), Vec::new());
            sim.node(0).await.propose(&put).await.unwrap().unwrap();
            sim.inject(Crash(0));
            sim.disks(0).iter().for_each(|disk| disk.wipe());
            sim.settle().await;
        }
    });
    assert_contains(&report, &["in term 1 and then lost"]);
}

#[test]
fn failed_node_and_stuck_test_are_reported() {
    let failed = report(bare(1), async |sim| {
        sim.node(0)
            .await
            .system()
            .fail(Failure::message("no license"));
        sleep(SECOND).await;
    });
    assert_contains(&failed, &["n0 fails", "no license"]);

    let stuck = report(bare(1).time_limit(5 * SECOND), async |sim| {
        sim.inject(Crash(0));
        sim.node(0).await;
    });
    assert_contains(&stuck, &["did not finish within 5s", "injects: n0 crashes"]);
}
