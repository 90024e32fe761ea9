//! Client sessions and distributed locks built on a replicated log.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::lock::{self, LockError, Locks};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, ProposeError, SessionRequest, Sessions, StateMachine,
};
use greenroom_support::effort;
use tokio::time::{Instant, sleep, timeout};

use super::support::{Command, NODES, Registers, TestReplicas, inject_faults_until_completed};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

#[test]
fn session_applies_each_command_once_under_random_faults() {
    for_seeds(effort::seeds(0..2), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Sessions<Registers>> = TestReplicas::start(cluster).await;
            let is_over = Cell::new(false);
            let acknowledged = Cell::new(0);
            let unknown = Cell::new(0);
            let client = async |name: &str| {
                while !is_over.get() {
                    sleep(Duration::from_millis(100)).await;
                    let Ok(mut session) = replicas.log(name).session().await else {
                        continue;
                    };

                    loop {
                        match session.propose(Command::Add(1, 1)).await {
                            Ok(_) => acknowledged.set(acknowledged.get() + 1),
                            Err(ProposeError::NoLeader | ProposeError::Overloaded) => {}
                            // The outcome is unknown, most likely because the node was killed.
                            Err(_) => break unknown.set(unknown.get() + 1),
                        }

                        if is_over.get() {
                            return;
                        }

                        sleep(Duration::from_millis(100)).await;
                    }
                }
            };

            let faults = async {
                let completed = || acknowledged.get();
                inject_faults_until_completed(cluster, &NODES[..2], 300, completed).await;
                is_over.set(true);
            };
            join(faults, join_all(NODES.map(client))).await;

            let sum = replicas
                .log("cal")
                .read(|sessions| sessions.state_machine().value(1))
                .await;
            let sum = sum.expect("the cluster has recovered");
            let done = acknowledged.get();
            let unknown = unknown.get();
            assert!(
                (done..=done + unknown).contains(&sum),
                "sum is {sum}, but {done} writes were acknowledged and {unknown} are unknown"
            );
            assert!(unknown < 60, "{done} acknowledged, {unknown} unknown");
        });
    });
}

#[test]
fn compare_and_swap_rejects_stale_version() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Sessions<KeyValue>> = TestReplicas::start(cluster).await;
        let mut ann = replicas.log("ann").session().await.expect("session opens");
        let key = || "price".to_owned();
        let version = ann
            .propose(KvCommand::Put(key(), vec![3]))
            .await
            .expect("the proposal commits");

        let version = version.expect("a put cannot conflict");
        let mut bea = replicas.log("bea").session().await.expect("session opens");
        let swapped = bea
            .propose(KvCommand::CompareAndSwap(key(), version, Some(vec![4])))
            .await;
        let new_version = swapped
            .expect("the swap commits")
            .expect("the version matches");
        let stale = ann
            .propose(KvCommand::CompareAndSwap(key(), version, None))
            .await;
        assert_eq!(stale.unwrap().unwrap_err().0, new_version);

        let entry = replicas
            .log("cal")
            .read(|sessions| sessions.state_machine().get("price").cloned())
            .await;
        assert_eq!(
            entry.expect("the read succeeds").map(|entry| entry.value),
            Some(vec![4])
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn full_session_table_refuses_until_a_session_is_closed_or_idle() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Sessions<Registers>> = TestReplicas::start(cluster).await;
        let ann = replicas.log("ann");
        let bea = replicas.log("bea");
        ann.propose(&SessionRequest::SetLimit(2)).await.unwrap();

        let mut busy = ann.session().await.unwrap();
        let closed = ann.session().await.unwrap();
        let full = Some(ProposeError::TooManySessions { limit: 2 });
        assert_eq!(bea.session().await.err(), full);

        drop(closed);
        sleep(secs(1)).await;
        let mut idle = bea.session().await.expect("a session was closed");

        let start_time = Instant::now();
        let mut refused = 1;
        let newcomer = loop {
            busy.propose(Command::Add(1, 1)).await.unwrap();
            match bea.session().await {
                Ok(session) => break session,
                error => assert_eq!(error.err(), full),
            }

            refused += 1;
            sleep(secs(5)).await;
        };
        assert!((secs(60)..secs(130)).contains(&start_time.elapsed()));

        let samples = ann.read_local(Sessions::samples).await.unwrap();
        let samples = samples.iter().map(|sample| sample.value);
        assert_eq!(samples.collect::<Vec<_>>(), [2, 2, refused]);

        // The idle session was replaced, and opens again once there is room.
        busy.propose(Command::Add(1, 1)).await.unwrap();
        assert_eq!(idle.propose(Command::Add(2, 1)).await.err(), full);

        drop(newcomer);
        sleep(secs(1)).await;
        idle.propose(Command::Add(2, 1)).await.unwrap();
        assert_eq!(
            ann.read(|state| state.state_machine().value(2)).await,
            Ok(1)
        );
    });
}

#[test]
fn cancelled_holder_releases_its_lock() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
        let ann = replicas.log("ann");
        let bea = replicas.log("bea");
        let kept = RefCell::new(None);
        let held = lock::with_lock(&ann, "report", secs(60), async |lease| {
            kept.replace(Some(lease));
            sleep(secs(100)).await;
        });
        timeout(secs(10), held).await.expect_err("it is cancelled");
        assert!(kept.take().expect("the task started").fence(()).is_none());

        let next = lock::with_lock(&bea, "report", secs(24 * 60 * 60), async |_| ());
        assert_eq!(timeout(secs(2), next).await, Ok(Ok(())));
    });
}

#[test]
fn lock_ttl_out_of_range_is_refused() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
        for ttl in [Duration::from_millis(99), Duration::MAX] {
            let result = lock::with_lock(&replicas.log("ann"), "report", ttl, async |_| ()).await;
            assert_eq!(result, Err(LockError::InvalidTtl(ttl)));
        }
    });
}

#[test]
fn impatient_callers_take_over_from_a_crashed_holder() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
        let ann = replicas.log("ann");
        let bea = replicas.log("bea");
        let crash = lock::with_lock(&ann, "report", secs(10), async |_| {
            cluster.kill("ann");
            sleep(secs(1) / 2).await;
        });
        crash.await.expect("the task has run");

        let start_time = Instant::now();
        let attempt = || {
            let run = lock::with_lock(&bea, "report", secs(10), async |_| ());
            timeout(secs(3), run)
        };

        while attempt().await != Ok(Ok(())) {
            assert!(start_time.elapsed() < secs(20), "no takeover");
        }

        assert!(start_time.elapsed() >= secs(9));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn lock_is_released_after_an_outage_and_passed_on_promptly() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
        let ann = replicas.log("ann");
        let bea = replicas.log("bea");
        let cut_off = async |_| cluster.isolate(&["ann"]);
        let held = lock::with_lock(&ann, "report", secs(600), cut_off);
        held.await.expect("the task has run");
        sleep(secs(40)).await;
        cluster.heal_all();
        sleep(secs(30)).await;

        let job = |_| lock::with_lock(&bea, "report", secs(600), async |_| sleep(secs(1)).await);
        let jobs = timeout(secs(5), join_all((0..3).map(job))).await;
        assert_eq!(jobs, Ok(vec![Ok(()); 3]));
    });
}

#[test]
fn lock_is_renewed_while_its_holder_is_alive() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
        let done = Cell::new(false);
        let ann = replicas.log("ann");
        let bea = replicas.log("bea");

        let first = lock::with_lock(&ann, "report", secs(2), async |lease| {
            for _ in 0..200 {
                sleep(Duration::from_millis(100)).await;
                lease.fence(()).expect("the lock is held");
            }
            done.set(true);
        });

        let second = async {
            sleep(secs(1)).await;
            lock::with_lock(&bea, "report", secs(2), async |_| done.get()).await
        };
        assert_eq!(join(first, second).await, (Ok(()), Ok(true)));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn lock_is_exclusive_and_recovers_from_dead_holders_under_random_faults() {
    for_seeds(0..1, |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Locks> = TestReplicas::start(cluster).await;
            let start_time = Instant::now();
            let epoch_log = RefCell::new(Vec::new());
            let client = async |name: &str| {
                while start_time.elapsed() < secs(90) {
                    let log = replicas.log(name);
                    // The timeout sometimes drops this future, also during a fault.
                    let locked = lock::with_lock(&log, "report", secs(4), async |lease| {
                        for _ in 0..10 {
                            let Some(fenced) = lease.fence(()) else {
                                return;
                            };
                            epoch_log.borrow_mut().push(fenced.epoch().number());
                            sleep(Duration::from_millis(100)).await;
                        }
                    });

                    let _ = timeout(secs(7), locked).await;
                    sleep(Duration::from_millis(100)).await;
                }
            };

            let clients = join_all(NODES.map(client));
            join(cluster.inject_random_faults(secs(60), &NODES[..1]), clients).await;
            let epoch_log = epoch_log.into_inner();
            assert!(epoch_log.is_sorted(), "lock holders overlap: {epoch_log:?}");
            assert!(epoch_log.len() > 200, "{}", epoch_log.len());
        });
    });
}
