//! What a cluster does while it has no work.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, ReplicatedLog};
use greenroom::saga::SagaDefinition;
use greenroom::testkit::ClusterFault::{ClockAhead, Crash, OneWayPartition, Partition, Pause};
use greenroom::testkit::SimulatedCluster;
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::{CounterCalls as _, Counters, add, counters, number, simulation};

const SECOND: Duration = Duration::from_secs(1);

/// Starts each kind of component that has a background loop.
async fn start_all(cluster: Cluster) -> Counters {
    let saga = SagaDefinition::<()>::builder("order").retriable("ship", [], async |_| Ok(()));
    let sagas = cluster.sagas("orders", saga.build().expect("a valid saga"));
    sagas.await.expect("start the sagas");

    for name in ["a", "b", "c", "d", "e"] {
        cluster.log::<KeyValue>(name).await.expect("start the log");
    }
    counters(&cluster).await
}

async fn writes_per_second<T: 'static>(sim: &SimulatedCluster<T>) -> u64 {
    // A new node checks its readiness until its probation ends.
    sleep(8 * SECOND).await;
    let before = sim.network_writes();
    sleep(5 * SECOND).await;
    (sim.network_writes() - before) / 5
}

#[test]
fn ten_logs_and_a_waiting_timer_need_few_messages() {
    simulation(3, start_all).run(0..1, async |sim| {
        let counters = sim.node(0).await;
        let hour = Duration::from_hours(1);
        counters.get("a").add_after(hour, 1).await.unwrap();

        // At most 120 heartbeats and responses, about 40 messages of sharding and gossip, and a
        // few separate acknowledgments. Ten logs with their own heartbeats would send 800 messages.
        let writes = writes_per_second(sim).await;
        assert!(writes < 200, "{writes} writes per second");

        sim.inject_for(Crash(1), SECOND).await;
        sim.settle().await;
        let writes = writes_per_second(sim).await;
        assert!(writes < 200, "{writes} writes per second after a restart");

        // No event announces a clock step.
        (0..3).for_each(|node| sim.inject(ClockAhead(node, hour)));
        sleep(SECOND * 3 / 2).await;
        assert_eq!(add(&counters, "a", 0).await, 1);
    });
}

#[test]
fn idle_leader_keeps_its_lease_and_loses_it_before_the_next_one_is_elected() {
    let start = async |cluster: Cluster| cluster.log("kv").await.expect("start the log");
    simulation::<ReplicatedLog<KeyValue>>(3, start).run(0..2, async |sim| {
        let faults = [
            |leader| vec![Pause(leader)],
            |leader| vec![Partition(vec![leader])],
            |leader| {
                Vec::from_iter((1..3).map(|offset| OneWayPartition(leader, (leader + offset) % 3)))
            },
            |leader| {
                Vec::from_iter((1..3).map(|offset| OneWayPartition((leader + offset) % 3, leader)))
            },
        ];

        let logs = futures::future::join_all((0..3).map(|node| sim.node(node))).await;
        let leases = || logs.iter().filter_map(|log| log.leadership()?.epoch());
        for faults in faults {
            sim.settle().await;
            eventually("there is a leader", async || leases().count() == 1).await;
            let leader = number(&logs[0].leader().await.unwrap().unwrap().node);
            let leadership = logs[leader].leadership().unwrap();
            let lost = tokio::time::timeout(2 * SECOND, leadership.lost()).await;
            assert!(lost.is_err(), "an idle leader lost its lease");

            let faults: Vec<_> = faults(leader);
            let epoch = leadership.epoch();
            faults.iter().for_each(|fault| sim.inject(fault.clone()));

            let start = Instant::now();
            while leases().all(|current| Some(current) == epoch) {
                // A leader that cannot hear steps down only after `election_timeout_max`.
                assert!(start.elapsed() < 4 * SECOND, "no failover: {faults:?}");
                sleep(Duration::from_millis(5)).await;
            }

            assert_eq!(leadership.epoch(), None, "two leaders: {faults:?}");
        }
    });
}
