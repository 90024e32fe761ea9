//! Entities that move while they are used.

use std::collections::BTreeSet;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::entities::{Life, Settings, Shards};
use greenroom_protocols_core::placement::shard_of;
use greenroom_sim::Link;
use tokio::time::{Instant, sleep};

use super::bank::{AccountCalls as _, NODES, Nodes};

#[test]
fn an_account_is_the_same_from_each_node() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        for number in 0..50 {
            for (before, name) in (0..).zip(NODES) {
                let balance = nodes.account(name, number).deposit(1).await;
                assert_eq!(balance.expect("it answers"), before + 1, "{number}");
            }
        }
    });
}

#[test]
fn what_is_told_while_nodes_come_and_go_arrives_once_and_in_its_order() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            // What one of them sends is under way for longer than all that the others agree on.
            let slow = Link::stream(Duration::from_millis(200)..Duration::from_millis(400));
            let (from, to) = [("ann", "cal"), ("bea", "cal"), ("cal", "ann")][seed as usize % 3];
            cluster.set_link(from, to, slow);
            let client = async |client: u32, name: &str| {
                for number in 0..1_500 {
                    for account in 0..10 {
                        let account = nodes.account(name, account);
                        account.count(client, number).await.expect("there is room");
                    }
                    // More than a slow way has places for.
                    if number % 5 == 4 {
                        sleep(Duration::from_millis(30)).await;
                    }
                }
            };
            let clients =
                futures::future::join_all((0..).zip(NODES).map(|(it, name)| client(it, name)));
            let come = async {
                sleep(Duration::from_secs(3)).await;
                nodes.add(cluster, "dan").await;
                sleep(Duration::from_secs(3)).await;
                nodes.of("cal").shards.leave().await;
                let owners = nodes.of("cal").shards.owners();
                let names: BTreeSet<_> = owners.iter().flatten().map(Life::name).collect();
                assert_eq!(names, BTreeSet::from(["ann", "bea", "dan"]));
            };
            futures::future::join(clients, come).await;
            sleep(Duration::from_secs(5)).await;
            for account in 0..10 {
                assert_eq!(nodes.bank.balance(account), 4_500, "{account}");
            }
        });
    });
}

#[test]
fn a_node_that_is_killed_costs_its_accounts_a_lease_and_a_moment() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            for number in 0..30 {
                nodes.deposit("ann", number).await;
            }
            cluster.kill("cal");
            let begun = Instant::now();
            for number in 0..30 {
                // Nobody waits for this, so it could wait for the dead one for long.
                let told = nodes.account("ann", number).count(7, 0).await;
                told.expect("there is room");
            }
            for number in 0..30 {
                nodes.deposit("ann", number).await;
            }
            let took = begun.elapsed();
            // A lease, and if it has led the log an election.
            assert!(took < Duration::from_secs(6), "{took:?}");
            let all = (0..30).map(|number| nodes.bank.balance(number));
            assert!(all.min() >= Some(2));
        });
    });
}

#[test]
fn a_node_can_leave_in_less_than_a_second() {
    for_seeds(0..9, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let name = NODES[seed as usize % 3];
            nodes.deposit(name, 7).await;
            let begun = Instant::now();
            nodes.of(name).shards.leave().await;
            let owners = nodes.of(name).shards.owners();
            assert!(owners.iter().flatten().all(|it| it.name() != name));
            let took = begun.elapsed();
            assert!(took < Duration::from_secs(1), "{name}: {took:?}");
        });
    });
}

#[test]
fn a_node_can_leave_while_another_one_comes() {
    for_seeds(0..9, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let leaves = async {
                // While the other one is told, or gets its share, or has just got it.
                sleep(Duration::from_millis(60 * seed)).await;
                nodes.of("cal").shards.leave().await;
            };
            futures::future::join(nodes.add(cluster, "dan"), leaves).await;
            for number in 0..30 {
                assert_eq!(nodes.deposit("cal", number).await, 0, "{number}");
            }
            sleep(Duration::from_secs(1)).await;
            let owners = nodes.of("cal").shards.owners();
            let names: BTreeSet<_> = owners.iter().flatten().map(Life::name).collect();
            assert_eq!(names, BTreeSet::from(["ann", "bea", "dan"]));
        });
    });
}

/// One of them leads.
#[test]
fn whoever_is_killed_others_keep_their_accounts() {
    for_seeds(0..9, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            let lost = NODES[seed as usize % 3];
            let other = NODES[(seed as usize + 1) % 3];
            for number in 0..30 {
                nodes.deposit(other, number).await;
            }
            let owners = nodes.of(other).shards.owners();
            let of = |number: &u32| owners[shard_of(&number.to_string(), 256) as usize].clone();
            let is_lost = |number: &u32| of(number).is_some_and(|it| it.name() == lost);
            let lost_count = (0..30).filter(is_lost).count() as u32;
            let loaded = *nodes.bank.loaded.lock();
            cluster.kill(lost);
            for number in 0..30 {
                nodes.deposit(other, number).await;
            }
            assert_eq!(*nodes.bank.loaded.lock(), loaded + lost_count, "{lost}");
        });
    });
}

#[test]
fn a_node_with_other_settings_gets_nothing() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let start = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            node.connect("ann").await.expect("it is there");
            let settings = Settings {
                shards: 100,
                ..Settings::default()
            };
            let shards = Shards::of(&node, "shards").settings(settings);
            let shards = shards.start(&system).await.expect("it begins");
            sleep(Duration::from_secs(10)).await;
            assert!(shards.owners().iter().all(Option::is_none));
        };
        cluster.start("dan", start).await;
        let owners = nodes.of("ann").shards.owners();
        assert!(owners.iter().flatten().all(|it| it.name() != "dan"));
    });
}

#[test]
fn all_nodes_can_end_and_begin_at_once() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        nodes.deposit("ann", 7).await;
        NODES.into_iter().for_each(|name| cluster.kill(name));
        futures::future::join_all(NODES.map(|name| cluster.restart(name))).await;
        let begun = Instant::now();
        assert!(
            nodes
                .account("bea", 7)
                .deposit(1)
                .timeout(Duration::from_secs(10))
                .await
                .is_ok()
        );
        assert!(
            begun.elapsed() < Duration::from_secs(6),
            "{:?}",
            begun.elapsed()
        );
        assert_eq!(nodes.bank.balance(7), 2);
    });
}

struct Clerk;

#[actor(remote = "test/clerk@1")]
impl Clerk {
    #[message]
    fn greet(&mut self) -> u32 {
        1
    }
}

struct Porter;

#[actor(remote = "test/porter@1")]
impl Porter {
    #[message]
    fn carry(&mut self) {}
}

#[test]
fn other_messages_under_the_same_name_are_an_error_that_says_so() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        let of = |name| nodes.of(name).shards;
        let clerks = of("ann").entities("staff", |_: &u32, _| Clerk).await;
        let clerks = clerks.expect("the name is free");
        for name in ["bea", "cal"] {
            let porters = of(name).entities("staff", |_: &u32, _| Porter).await;
            porters.expect("the name is free there");
        }
        let again = of("ann").entities("staff", |_: &u32, _| Clerk).await;
        assert!(matches!(again, Err(SpawnError::NameTaken(_))));
        let mut errors = Vec::new();
        for number in 0..20 {
            let greeted = clerks.get(&number).expect("a short key").greet().await;
            errors.extend(greeted.err().map(|error| error.to_string()));
        }
        assert!((5..20).contains(&errors.len()), "a third is here");
        assert!(
            errors.iter().all(|it| it.contains("test/porter@1")),
            "{errors:?}"
        );
    });
}

/// One that begins anew waits for a whole lease before it gives away what a dead node had.
#[test]
fn a_leader_that_is_not_heard_for_a_moment_knows_on_who_is_there() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        nodes.deposit("ann", 7).await;
        let desk = |name| {
            let mut actors = nodes.of(name).system.inspect().actors.into_iter();
            let desk = actors.find(|it| it.path.name().contains("-desk-"))?;
            Some((name, desk.path))
        };
        let before = NODES.into_iter().find_map(desk).expect("somebody leads");
        let others = NODES.into_iter().filter(|name| *name != before.0);
        others.for_each(|name| cluster.block(name, before.0));
        // Longer than its lease, and not so long that it steps down.
        sleep(Duration::from_millis(600)).await;
        cluster.heal_all();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(desk(before.0), Some(before));
    });
}
