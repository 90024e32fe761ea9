//! The memory budget of a node, and the entities that stay in memory without an actor.

use std::time::Duration;

use futures::future::join_all;
use greenroom::testkit;
use greenroom_durable::{CommandError, DurableConfig};
use tokio::time::{Instant, sleep, timeout};

use super::SumCalls as _;
use super::limited_store::{PadCalls as _, Rig, SECOND};

const BUDGET: usize = 1 << 20;

const MEMORY: &str = "greenroom_entity_memory_bytes";

fn run(config: DurableConfig, scenario: impl AsyncFnOnce(&Rig)) {
    testkit::run(1, async |system| {
        scenario(&Rig::start(&system, BUDGET, config).await).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn least_recently_used_states_of_any_type_leave_first() {
    run(DurableConfig::default(), async |rig| {
        rig.sums.get("old").add(1).await.unwrap();
        for key in 0..100 {
            rig.pads.get(&key).write("x".repeat(20_000)).await.unwrap();
            rig.sums.get("busy").add(1).await.unwrap();
            assert!(rig.metric(MEMORY, "states").await <= BUDGET / 2);
        }
        assert!(rig.metric(MEMORY, "states").await > BUDGET / 3);

        rig.take_scans();
        assert_eq!(rig.sums.get("busy").add(1).await, Ok(101));
        assert_eq!(rig.pads.get(&98).count().await, Ok(1));
        assert_eq!(rig.take_scans(), 0);

        assert_eq!(rig.sums.get("old").add(1).await, Ok(2));
        assert_eq!(rig.pads.get(&0).count().await, Ok(1));
        assert_eq!(rig.take_scans(), 2);

        // A state that exceeds the budget by itself stays while no other is used.
        rig.pads.get(&0).write("x".repeat(600_000)).await.unwrap();
        assert_eq!(rig.pads.get(&0).count().await, Ok(2));
        assert_eq!(rig.take_scans(), 0);

        sleep(Duration::from_secs(200)).await;
        assert_eq!(rig.metric(MEMORY, "states").await, 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn entity_without_an_actor_keeps_its_state_its_timers_and_its_subscribers() {
    run(DurableConfig::default().max_active(2), async |rig| {
        let write = |key| rig.pads.get(&key).write(String::new());
        let mut updates = rig.pads.get(&0).subscribe();
        updates.next().await.unwrap();
        rig.pads.get(&1).remind(0, 10 * SECOND).await.unwrap();

        for round in 1..=2 {
            rig.take_scans();
            for key in 2..500 {
                assert_eq!(write(key).await, Ok(round));
            }
        }
        assert_eq!(rig.take_scans(), 0);
        assert!(rig.metric(MEMORY, "states").await < 500 * 300);

        let update = timeout(10 * SECOND, updates.next()).await;
        update.unwrap().unwrap();
    });
}

#[test]
fn calls_wait_for_a_stalled_store_only_as_far_as_they_fit() {
    run(DurableConfig::default(), async |rig| {
        rig.conditions.lock().busy_until = Instant::now() + 2 * SECOND;
        let write = |key| rig.pads.get(&key).write("x".repeat(5_000));

        let others = async {
            sleep(SECOND).await;
            let size = rig.metric(MEMORY, "calls").await;
            assert!((BUDGET / 8..=BUDGET / 4).contains(&size), "{size}");
            rig.sums.get("quiet").add(1).await
        };
        let (results, quiet) = tokio::join!(biased; join_all((0..200).map(write)), others);
        assert_eq!(quiet, Ok(1));

        let (answered, refused) = results.split_at(results.partition_point(Result::is_ok));
        assert!(answered.len() > 20 && refused.len() > 100);
        for result in refused {
            let Err(CommandError::Overloaded { reason, .. }) = result else {
                panic!("{result:?}");
            };
            assert!(reason.contains("memory.budget"), "{reason}");
        }
        assert_eq!(rig.metric(MEMORY, "calls").await, 0);
    });
}

#[test]
fn writes_wait_for_a_stalled_store_only_as_far_as_they_fit() {
    run(DurableConfig::default(), async |rig| {
        join_all((0..16).map(|key| rig.pads.get(&key).count())).await;
        rig.conditions.lock().busy_until = Instant::now() + 2 * SECOND;

        let writes = join_all((0..16).map(|key| rig.pads.get(&key).fill(20_000)));
        let measure = async {
            sleep(SECOND).await;
            rig.metric(MEMORY, "writes").await
        };
        let (results, size) = tokio::join!(biased; writes, measure);

        assert!((BUDGET / 32..=BUDGET / 8).contains(&size), "{size}");
        assert_eq!(results, vec![Ok(1); 16]);
        assert_eq!(rig.metric(MEMORY, "writes").await, 0);
    });
}

#[test]
fn messages_to_a_busy_entity_stay_in_memory_only_as_far_as_they_fit() {
    run(DurableConfig::default(), async |rig| {
        tokio::spawn(rig.pads.get(&0).wait(4 * SECOND));
        for _ in 0..40 {
            rig.pads.get(&1).mail(0, 10_000).await.unwrap();
        }

        let size = rig.metric(MEMORY, "messages").await;
        assert!((BUDGET / 32..=BUDGET / 8).contains(&size), "{size}");

        sleep(20 * SECOND).await;
        assert_eq!(rig.pads.get(&0).count().await, Ok(40));
        assert_eq!(rig.metric(MEMORY, "messages").await, 0);
    });
}

#[test]
fn slow_handlers_of_one_type_leave_memory_for_the_calls_to_another() {
    run(DurableConfig::default(), async |rig| {
        for key in 0..200 {
            tokio::spawn(rig.pads.get(&key).wait(4 * SECOND));
            sleep(SECOND / 100).await;
        }

        assert!(
            rig.metric("greenroom_entity_calls_refused_total", "pads")
                .await
                > 0
        );
        assert_eq!(rig.sums.get("quiet").add(1).await, Ok(1));
    });
}
