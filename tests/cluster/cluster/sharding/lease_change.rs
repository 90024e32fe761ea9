//! Lowering `sharding.lease_duration` node by node, in virtual time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::KeyedActors;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::SimulatedCluster;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::{number, simulation, three_slow_voters};

const LEARNER: usize = 3;
const KEYS: u32 = 12;
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(500);

struct Idle;

#[actor(remote = "shop/idle@1")]
impl Idle {
    #[message]
    fn activate(&mut self) -> bool {
        true
    }
}

type Nodes = SimulatedCluster<KeyedActors<u32, IdleMsg>>;

/// Calls every actor from every running node, and returns whether all have answered. The
/// simulation checks that none is active twice.
async fn call_all(sim: &Nodes) -> bool {
    let call = async |(node, key): (usize, u32)| {
        let activate = async |actors: &KeyedActors<u32, IdleMsg>| {
            let actor = actors.get(&key).expect("the key is valid");
            actor.activate().timeout(STEP).await.is_ok()
        };
        sim.call(node, activate).await != Some(false)
    };

    let calls = (0..=LEARNER).flat_map(|node| (0..KEYS).map(move |key| (node, key)));
    !join_all(calls.map(call)).await.contains(&false)
}

async fn call_for(sim: &Nodes, duration: Duration) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        join(call_all(sim), sleep(STEP)).await;
    }
}

async fn leader(sim: &Nodes) -> usize {
    let logs = sim.cluster(0).await.inspect().await.logs;
    number(&logs["greenroom.shards"].as_ref().expect("a leader").node)
}

#[test]
fn actors_are_active_once_and_failover_follows_the_new_lease() {
    // The lease duration with which nodes start.
    let duration = Rc::new(Cell::new(LONG));
    let next_duration = Rc::clone(&duration);
    let nodes = simulation(4, async |cluster: Cluster| {
        let actors = cluster.sharded_actors("idle", |_: &u32, _| Idle).await;
        actors.expect("start the actors")
    });

    let nodes = nodes
        .configure(three_slow_voters)
        .configure(move |_, builder| {
            let millis = next_duration.get().as_millis();
            builder.toml(&format!(
                "sharding = {{shard_count = 8, lease_duration = '{millis}ms'}}"
            ))
        });

    nodes.run(1..2, async |sim| {
        let learner = sim.cluster(LEARNER).await;
        let uses_learner =
            async || learner.inspect().await.local_shards["idle"] > 0 && call_all(sim).await;
        eventually("the learner hosts actors", uses_learner).await;

        // The next coordinator has the short duration, while the learner holds a long lease.
        duration.set(SHORT);
        let first_leader = leader(sim).await;
        for voter in (0..3).filter(|voter| *voter != first_leader) {
            sim.inject_for(Crash(voter), Duration::ZERO).await;
            sim.node(voter).await;
            call_for(sim, Duration::from_secs(1)).await;
        }

        sim.inject(Crash(first_leader));
        call_for(sim, LONG + Duration::from_secs(3)).await;

        // Once the long leases have expired, no coordinator waits for them again.
        sim.inject(Crash(LEARNER));
        sim.settle().await;
        eventually("all actors answer", async || call_all(sim).await).await;
        sim.inject(Crash(leader(sim).await));

        let killed_at = Instant::now();
        eventually("all answer again", async || call_all(sim).await).await;
        let elapsed = killed_at.elapsed();
        assert!(elapsed < SHORT + Duration::from_secs(5), "{elapsed:?}");
    });
}
