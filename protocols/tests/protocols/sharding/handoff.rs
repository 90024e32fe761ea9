//! Shard handoff while entities are receiving messages.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::sharding::{MemberId, Sharding, ShardingConfig};
use greenroom_protocols_core::sharding::shard_of;
use greenroom_sim::Link;
use tokio::time::sleep;

use super::bank::{AccountCalls as _, NODES, Nodes};

#[test]
fn messages_arrive_once_and_in_order_during_handoff() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            // One link is slow, so its messages are still in flight after the other nodes have
            // completed a handoff.
            let slow = Link::stream(Duration::from_millis(200)..Duration::from_millis(400));
            let (from, to) = [("ann", "cal"), ("bea", "cal"), ("cal", "ann")][seed as usize % 3];
            cluster.set_link(from, to, slow);
            let client = async |client: u32, name: &str| {
                for seq in 0..1_500 {
                    for account in 0..10 {
                        let account = nodes.account(name, account);
                        account
                            .deposit_in_order(client, seq)
                            .await
                            .expect("the send succeeds");
                    }
                    // This rate exceeds the flow-control window of the slow link.
                    if seq % 5 == 4 {
                        sleep(Duration::from_millis(30)).await;
                    }
                }
            };
            let clients = futures::future::join_all(
                (0..)
                    .zip(NODES)
                    .map(|(client_id, name)| client(client_id, name)),
            );
            let join_and_leave = async {
                sleep(Duration::from_secs(3)).await;
                nodes.add(cluster, "dan").await;
                sleep(Duration::from_secs(3)).await;
                nodes.node("cal").sharding.leave().await;
                let owners = nodes.node("cal").sharding.owners("accounts");
                let names: BTreeSet<_> = owners.iter().flatten().map(MemberId::name).collect();
                assert_eq!(names, BTreeSet::from(["ann", "bea", "dan"]));
            };
            futures::future::join(clients, join_and_leave).await;
            sleep(Duration::from_secs(5)).await;
            for account in 0..10 {
                assert_eq!(nodes.bank.balance(account), 4_500, "{account}");
            }
        });
    });
}

#[test]
fn node_can_leave_while_another_joins() {
    for_seeds(0..9, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let leave = async {
                // Leaves before, during or just after the handoffs to the joining node.
                sleep(Duration::from_millis(60 * seed)).await;
                nodes.node("cal").sharding.leave().await;
            };
            futures::future::join(nodes.add(cluster, "dan"), leave).await;
            for id in 0..30 {
                assert_eq!(nodes.deposit("cal", id).await, 0, "{id}");
            }
            sleep(Duration::from_secs(1)).await;
            let owners = nodes.node("cal").sharding.owners("accounts");
            let names: BTreeSet<_> = owners.iter().flatten().map(MemberId::name).collect();
            assert_eq!(names, BTreeSet::from(["ann", "bea", "dan"]));
        });
    });
}

/// The victims include the Raft leader.
#[test]
fn surviving_nodes_keep_their_shards_when_any_node_is_killed() {
    for_seeds(0..9, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let victim = NODES[seed as usize % 3];
            let survivor = NODES[(seed as usize + 1) % 3];
            for id in 0..30 {
                nodes.deposit(survivor, id).await;
            }
            let owners = nodes.node(survivor).sharding.owners("accounts");
            let owner_of = |id: &u32| owners[shard_of(&id.to_string(), 256) as usize].clone();
            let is_on_victim = |id: &u32| owner_of(id).is_some_and(|owner| owner.name() == victim);
            let victim_accounts = (0..30).filter(is_on_victim).count() as u32;
            let loads_before = *nodes.bank.load_count.lock();
            cluster.kill(victim);
            for id in 0..30 {
                nodes.deposit(survivor, id).await;
            }
            assert_eq!(
                *nodes.bank.load_count.lock(),
                loads_before + victim_accounts,
                "{victim}"
            );
        });
    });
}

#[test]
fn node_with_mismatched_shard_count_gets_no_shards() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let start = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            node.connect("ann").await.expect("connect succeeds");
            let config = ShardingConfig {
                shard_count: 100,
                ..ShardingConfig::default()
            };
            let sharding = Sharding::builder(&node, "shards").config(config);
            let sharding = sharding.start(&system).await.expect("sharding starts");
            sleep(Duration::from_secs(10)).await;
            assert!(sharding.owners("accounts").iter().all(Option::is_none));
        };
        cluster.start("dan", start).await;
        let owners = nodes.node("ann").sharding.owners("accounts");
        assert!(owners.iter().flatten().all(|owner| owner.name() != "dan"));
    });
}

struct Greeter;

#[actor(remote = "test/greeter@1")]
impl Greeter {
    #[message]
    fn greet(&mut self) -> u32 {
        1
    }
}

struct Sink;

#[actor(remote = "test/sink@1")]
impl Sink {
    #[message]
    fn consume(&mut self) {}
}

#[test]
fn message_type_mismatch_between_nodes_is_reported() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let sharding_of = |name| nodes.node(name).sharding;
        let greeters = sharding_of("ann")
            .entities("staff", |_: &u32, _| Greeter)
            .await;
        let greeters = greeters.expect("the name is free");
        for name in ["bea", "cal"] {
            let sinks = sharding_of(name).entities("staff", |_: &u32, _| Sink).await;
            sinks.expect("the name is free on this node");
        }
        let duplicate = sharding_of("ann")
            .entities("staff", |_: &u32, _| Greeter)
            .await;
        assert!(matches!(duplicate, Err(SpawnError::NameTaken(_))));
        let mut errors = Vec::new();
        for id in 0..20 {
            let result = greeters.get(&id).expect("the key is valid").greet().await;
            errors.extend(result.err().map(|error| error.to_string()));
        }
        assert!(
            (5..20).contains(&errors.len()),
            "about a third should be local"
        );
        assert!(
            errors.iter().all(|error| error.contains("test/sink@1")),
            "{errors:?}"
        );
    });
}

/// A new coordinator would wait for a full lease before reassigning the shards of a dead node.
#[test]
fn coordinator_survives_a_brief_leader_lease_lapse() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        nodes.deposit("ann", 7).await;
        let is_coordinator = |name: &str| nodes.node(name).sharding.is_coordinator();
        let leader = NODES.into_iter().find(|name| is_coordinator(name));
        let leader = leader.expect("a coordinator is running");
        let keeps_running_for = async |millis: u32| {
            for _ in 0..millis {
                sleep(Duration::from_millis(1)).await;
                assert!(is_coordinator(leader), "the coordinator has stopped");
            }
        };
        let others = NODES.into_iter().filter(|name| *name != leader);
        others.for_each(|name| cluster.block(name, leader));
        // Longer than the leader lease, but too short for the leader to step down.
        keeps_running_for(600).await;
        cluster.heal_all();
        keeps_running_for(2_000).await;
    });
}
