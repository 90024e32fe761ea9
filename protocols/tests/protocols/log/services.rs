//! What stands on a log: sessions, tasks of the leader, locks.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::lock::{self, Locks};
use greenroom_protocols::log::{Access, Conflict, KeyValue, ProposeError, Sessions};
use tokio::time::{Instant, sleep, timeout};

use super::members::{Command, Members, NODES, Registers};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

#[test]
fn a_session_does_each_thing_once_in_any_storm() {
    for_seeds(0..6, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Sessions<Registers>> = Members::start(cluster).await;
            let (begun, done, unknown) = (Instant::now(), Cell::new(0), Cell::new(0));
            let client = async |at: &str| {
                while begun.elapsed() < secs(60) {
                    sleep(Duration::from_millis(100)).await;
                    let Ok(mut session) = members.of(at).session().await else {
                        continue;
                    };
                    loop {
                        match session.propose(Command::Add(1, 1)).await {
                            Ok(_) => done.set(done.get() + 1),
                            Err(ProposeError::NoLeader | ProposeError::Busy) => {}
                            // Its node was killed, most likely.
                            Err(_) => break unknown.set(unknown.get() + 1),
                        }
                        if begun.elapsed() > secs(60) {
                            return;
                        }
                        sleep(Duration::from_millis(100)).await;
                    }
                }
            };
            let clients = join_all(NODES.map(client));
            join(cluster.storm(secs(60), &NODES[..2]), clients).await;
            let sum = members.of("cal").read(|it| it.application().value(1)).await;
            let sum = sum.expect("all is well again");
            let (done, unknown) = (done.get(), unknown.get());
            assert!(
                (done..=done + unknown).contains(&sum),
                "{done} to {unknown} more, not {sum}"
            );
            assert!(
                done > 300 && unknown < 60,
                "{done} were done, {unknown} perhaps"
            );
        });
    });
}

#[test]
fn values_are_swapped_only_by_who_knows_them() {
    run_cluster(1, async |cluster| {
        let members: Members<Sessions<KeyValue>> = Members::start(cluster).await;
        let mut ann = members.of("ann").session().await.expect("it begins");
        let key = || "price".to_owned();
        let version = ann
            .propose(Access::Put(key(), vec![3]))
            .await
            .expect("it is done");
        let version = version.expect("nothing is expected");
        let mut bea = members.of("bea").session().await.expect("it begins");
        let swapped = bea
            .propose(Access::Swap(key(), version, Some(vec![4])))
            .await;
        let later = swapped.expect("it is done").expect("it knows the version");
        let late = ann.propose(Access::Swap(key(), version, None)).await;
        assert_eq!(late, Ok(Err(Conflict(later))));
        let found = members
            .of("cal")
            .read(|it| it.application().get("price").cloned())
            .await;
        assert_eq!(found.expect("it is led").map(|it| it.value), Some(vec![4]));
    });
}

#[test]
fn a_lock_is_kept_for_as_long_as_its_holder_is_there() {
    run_cluster(1, async |cluster| {
        let members: Members<Sessions<Locks>> = Members::start(cluster).await;
        let done = Cell::new(false);
        let (ann, bea) = (members.of("ann"), members.of("bea"));
        let first = lock::hold(&ann, "report", secs(2), async |held| {
            for _ in 0..200 {
                sleep(Duration::from_millis(100)).await;
                held.fence(()).expect("nobody else has it");
            }
            done.set(true);
        });
        let second = async {
            sleep(secs(1)).await;
            lock::hold(&bea, "report", secs(2), async |_| done.get()).await
        };
        assert_eq!(join(first, second).await, (Ok(()), Ok(true)));
    });
}

#[test]
fn a_lock_has_one_holder_at_a_time_and_outlives_those_who_die() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Sessions<Locks>> = Members::start(cluster).await;
            let (begun, turns) = (Instant::now(), RefCell::new(Vec::new()));
            let client = async |at: &str| {
                while begun.elapsed() < secs(90) {
                    let log = members.of(at);
                    // It is dropped now and then where it is, as if its process had died.
                    let held = lock::hold(&log, "report", secs(4), async |held| {
                        for _ in 0..10 {
                            let Some(fenced) = held.fence(()) else { return };
                            turns.borrow_mut().push(fenced.epoch().number());
                            sleep(Duration::from_millis(100)).await;
                        }
                    });
                    let _ = timeout(secs(7), held).await;
                    sleep(Duration::from_millis(100)).await;
                }
            };
            let clients = join_all(NODES.map(client));
            join(cluster.storm(secs(60), &NODES[..1]), clients).await;
            let turns = turns.into_inner();
            assert!(turns.is_sorted(), "two held it at a time: {turns:?}");
            assert!(turns.len() > 200, "{}", turns.len());
        });
    });
}
