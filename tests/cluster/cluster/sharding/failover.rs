//! How soon actors answer again after a crash, with the default timeouts, in virtual time.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::KeyedActors;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Crash, Pause};
use greenroom::testkit::SimulatedCluster;
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_protocols::sharding::ShardLease;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::shop::{Counters, add, counters, number, simulation};

/// Enough that each of the five nodes has some. With 30, one seed in 800 would leave a node empty.
const KEYS: u32 = 100;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Where an actor runs, and how many calls it has handled since it was activated.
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
    witnesses: KeyedActors<u32, WitnessMsg>,
    counters: Counters,
}

impl Member {
    async fn start(cluster: Cluster) -> Self {
        let name = cluster.node().name().to_owned();
        let witnesses = cluster.sharded_actors("witnesses", move |_: &u32, lease: ShardLease| {
            Witness(Activation {
                node: name.clone(),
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
            assert_eq!(add(&self.counters, &key.to_string(), 0).await, 1);
        };
        join_all((0..KEYS).map(append)).await;
    }
}

/// Activates the actors. Returns the five nodes, with that of the shard coordinator first.
async fn start(sim: &SimulatedCluster<Member>) -> Vec<Rc<Member>> {
    let mut members = join_all((0..5).map(|node| sim.node(node))).await;
    // The faults hit different phases of the renewal cycle.
    sleep(ms(4_000 + sim.seed() % 100 * 37)).await;
    let logs = members[0].cluster.inspect().await.logs;
    let leader = logs["greenroom.shards"].as_ref().expect("a leader");
    members.sort_by_key(|member| member.cluster.node().name() != leader.node);

    for key in 0..KEYS {
        add(&members[1].counters, &key.to_string(), 1).await;
    }

    members
}

/// Kills the member at index `victim`, and checks that all actors answer within `limit`.
/// Each split vote adds up to one election timeout, during which leases can expire.
fn check_failover(victim: usize, limit: Duration) {
    simulation(5, Member::start).run(2..3, async |sim| {
        let members = start(sim).await;
        let client = &members[1];
        let victim = members[victim].cluster.node().name();
        let before = client.activations().await;
        assert!(before.iter().any(|actor| actor.node == victim));

        let term = async || client.cluster.inspect().await.replicas["greenroom.shards"].term;
        let first_term = term().await;
        let killed_at = Instant::now();
        sim.inject(Crash(number(victim)));

        // What is sent before the connection is seen to be closed is lost with the node.
        sleep(ms(10)).await;
        let (after, ()) = tokio::join!(client.activations(), client.append_to_all());
        let elapsed = killed_at.elapsed();
        let split_votes = (term().await - first_term).saturating_sub(1);
        assert!(
            split_votes == 0 || sim.seed() != 2,
            "one seed must check the usual case"
        );

        for (before, after) in before
            .iter()
            .zip(client.activations().await.iter().zip(after))
        {
            let (latest, first) = after;
            if before.node == victim {
                assert!(first.epoch > before.epoch, "{before:?} {first:?}");
            } else if latest.epoch == before.epoch && split_votes == 0 {
                assert_eq!(latest.calls, 3, "a survivor lost its lease");
            }
        }

        assert!(elapsed < limit + ms(1_000 * split_votes), "{elapsed:?}");
    });
}

#[test]
fn actors_of_a_killed_follower_answer_within_1700_ms_under_random_faults() {
    check_failover(4, ms(1_700));
}

#[test]
fn actors_of_a_killed_leader_answer_one_election_later_under_random_faults() {
    check_failover(0, ms(2_700));
}

#[test]
fn node_that_stalls_for_a_second_keeps_its_actors() {
    simulation(5, Member::start).run(0..1, async |sim| {
        let members = start(sim).await;
        for (round, stalled) in (1..).zip(&members[1..]) {
            let pause = Pause(number(stalled.cluster.node().name()));
            sim.inject_for(pause, ms(1_000)).await;
            sleep(ms(2_040)).await;

            let activations = members[1].activations().await;
            let is_kept = |actor: &Activation| actor.calls == round;
            assert!(activations.iter().all(is_kept), "{activations:?}");
        }
    });
}

#[test]
fn sole_voter_waits_neither_for_an_election_nor_for_its_old_lease() {
    simulation(1, Member::start).run(0..3, async |sim| {
        add(&sim.node(0).await.counters, "a", 1).await;
        sim.inject_for(Crash(0), ms(10)).await;
        let restarted = Instant::now();
        assert_eq!(add(&sim.node(0).await.counters, "a", 1).await, 2);
        assert!(restarted.elapsed() < ms(200), "{:?}", restarted.elapsed());
    });
}
