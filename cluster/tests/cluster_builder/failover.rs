//! How soon entities answer again after a crash, with the default timeouts, in virtual time.

use std::time::Duration;

use futures::future::join_all;
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_cluster::Cluster;
use greenroom_protocols::sharding::ShardLease;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{CounterCalls as _, Counters, add, counters};
use crate::simulation::start_with_defaults;

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const KEYS: u32 = 30;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Where an entity runs, and how many calls it has handled since it was activated.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Activation {
    node: String,
    epoch: Option<u64>,
    calls: u64,
}

struct Witness(Activation);

#[actor(remote = "shop/witness@1")]
impl Witness {
    #[message]
    fn call(&mut self) -> Activation {
        self.0.calls += 1;
        self.0.clone()
    }
}

struct Member {
    cluster: Cluster,
    witnesses: Entities<u32, WitnessMsg>,
    counters: Counters,
}

impl Member {
    async fn start(name: &'static str, system: System, node: NodeBuilder) -> Self {
        let cluster = start_with_defaults(name, NODES, &system, node).await;
        let witnesses = cluster.entities("witnesses", move |_: &u32, lease: ShardLease| {
            Witness(Activation {
                node: name.to_owned(),
                epoch: lease.epoch().map(|epoch| epoch.number()),
                calls: 0,
            })
        });
        Self {
            witnesses: witnesses.await.expect("start the witnesses"),
            counters: counters(&cluster).await,
            cluster,
        }
    }

    /// Calls every witness once, without retrying.
    async fn activations(&self) -> Vec<Activation> {
        let call = async |key| {
            let witness = self.witnesses.get(&key).expect("the key is valid");
            witness.call().await.expect("the call is not lost")
        };
        join_all((0..KEYS).map(call)).await
    }

    /// Appends to every counter, and checks that it has kept its state.
    async fn append_to_all(&self) {
        let append = async |key: u32| {
            let counter = self.counters.get(&key.to_string()).expect("a valid key");
            for _ in 0..500 {
                if let Ok(count) = counter.add(0).timeout(ms(250)).await {
                    return assert_eq!(count, 1);
                }
                sleep(ms(10)).await;
            }
            panic!("counter {key} does not answer");
        };
        join_all((0..KEYS).map(append)).await;
    }
}

/// Starts five nodes with active entities. Returns them with the shard coordinator's node first.
async fn start(world: &TestCluster, seed: u64) -> Vec<Member> {
    for name in NODES {
        world.set_dns(&format!("{name}:7000"), &[name]);
    }
    let start = |name| world.start(name, async move |s, n| Member::start(name, s, n).await);
    let members = timeout(ms(30_000), join_all(NODES.map(start))).await;
    let mut members = members.expect("the cluster forms");
    // The faults hit different phases of the renewal cycle.
    sleep(ms(4_000 + seed * 37)).await;
    let logs = members[0].cluster.inspect().await.logs;
    let leader = logs["greenroom.shards"].as_ref().expect("a leader");
    members.sort_by_key(|member| member.cluster.node().name() != leader.node);
    for key in 0..KEYS {
        add(&members[1].counters, &key.to_string(), 1).await;
    }
    members
}

/// Kills the member at index `victim`, and returns the time until all entities have answered.
fn failover_time(seed: u64, victim: usize) -> Duration {
    run_cluster(seed, async |world| {
        let members = start(world, seed).await;
        let (client, victim) = (&members[1], members[victim].cluster.node().name());
        let before = client.activations().await;
        assert!(before.iter().any(|entity| entity.node == victim));
        let killed_at = Instant::now();
        world.kill(victim);
        // What is sent before the connection is seen to be closed is lost with the node.
        sleep(ms(10)).await;
        let (after, ()) = tokio::join!(client.activations(), client.append_to_all());
        let elapsed = killed_at.elapsed();
        for (before, after) in before
            .iter()
            .zip(client.activations().await.iter().zip(after))
        {
            let (latest, first) = after;
            if before.node == victim {
                assert!(first.epoch > before.epoch, "{before:?} {first:?}");
            } else if latest.epoch == before.epoch {
                assert_eq!(latest.calls, 3, "seed {seed}: a survivor lost its lease");
            }
        }
        elapsed
    })
}

#[test]
fn entities_of_a_killed_follower_answer_within_1700_ms() {
    for_seeds(0..1, |seed| {
        let elapsed = failover_time(seed, 4);
        // A closed connection does not prove that the node is dead, so its lease must run out.
        assert!((ms(1_300)..ms(1_700)).contains(&elapsed), "{elapsed:?}");
    });
}

#[test]
fn entities_of_a_killed_leader_answer_one_election_later() {
    for_seeds(0..1, |seed| {
        let elapsed = failover_time(seed, 0);
        assert!((ms(1_900)..ms(2_700)).contains(&elapsed), "{elapsed:?}");
    });
}

#[test]
fn node_that_stalls_for_a_second_keeps_its_entities() {
    run_cluster(0, async |world| {
        let members = start(world, 0).await;
        for (round, stalled) in (1..).zip(&members[1..]) {
            world.pause(stalled.cluster.node().name());
            sleep(ms(1_000)).await;
            world.resume(stalled.cluster.node().name());
            sleep(ms(2_040)).await;
            let activations = members[1].activations().await;
            let is_kept = |entity: &Activation| entity.calls == round;
            assert!(activations.iter().all(is_kept), "{activations:?}");
        }
    });
}
