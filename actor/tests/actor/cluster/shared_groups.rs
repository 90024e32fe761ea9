//! Groups whose members are on several nodes.

use std::any::type_name;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom::{Group, GroupEvent};
use greenroom_support::effort;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::random_ops::rng::SplitMix64;

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct Player(Vec<u32>);

#[actor(remote = "test/player@1")]
impl Player {
    #[message(tell)]
    fn hear(&mut self, number: u32) {
        self.0.push(number);
    }

    #[message]
    fn heard(&mut self) -> Vec<u32> {
        self.0.clone()
    }
}

type Names = BTreeSet<String>;

/// Keeps the names of a group's members up to date from its events.
struct Watcher(Arc<Mutex<Names>>);

impl Actor for Watcher {
    type Msg = GroupEvent<PlayerMsg>;

    async fn handle(&mut self, event: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        let is_change = match event {
            GroupEvent::Joined(player) => self.0.lock().insert(name_of(&player)),
            GroupEvent::Left(player) => self.0.lock().remove(&name_of(&player)),
        };
        assert!(is_change, "each event should change the members");
        Ok(())
    }
}

fn name_of(player: &ActorRef<PlayerMsg>) -> String {
    player.path().name().to_owned()
}

struct Host {
    system: System,
    node: Node,
}

impl Host {
    /// Starts a node that does not share its groups yet.
    async fn start(cluster: &TestCluster, name: &str) -> Self {
        let setup = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("node starts");
            Self { system, node }
        };
        cluster.start(name, setup).await
    }

    /// Starts nodes that share their groups, each connected to all others.
    async fn sharing<const N: usize>(cluster: &TestCluster) -> [Self; N] {
        let mut hosts = Vec::new();
        for (index, name) in NAMES[..N].iter().enumerate() {
            let host = Self::start(cluster, name).await;
            for earlier in &NAMES[..index] {
                host.node.connect(earlier).await.expect("peer is reachable");
            }
            host.node
                .share_groups::<PlayerMsg>()
                .await
                .expect("sharing starts");
            hosts.push(host);
        }

        hosts.try_into().ok().expect("there are N hosts")
    }

    fn group(&self, name: &str) -> Group<PlayerMsg> {
        self.system.group(name).expect("group opens")
    }

    fn listed(&self, group: &str) -> Vec<String> {
        let mut names: Vec<_> = self.group(group).members().iter().map(name_of).collect();
        names.sort();
        names
    }

    async fn spawn(&self, name: &str) -> ActorRef<PlayerMsg> {
        let player = self
            .system
            .spawn(name, Player::default)
            .await
            .expect("actor starts");
        self.node.publish(name, &player);
        player
    }

    async fn lookup(&self, node: &str, name: &str) -> ActorRef<PlayerMsg> {
        let peer = self
            .node
            .connect_to(node, node)
            .await
            .expect("peer is reachable");
        peer.lookup(name).await.expect("actor is published")
    }

    async fn watch(&self, group: &str) -> Arc<Mutex<Names>> {
        let names = Arc::default();
        let watcher = self.system.spawn_value(Watcher(Arc::clone(&names)));
        self.group(group)
            .watch(&watcher.await.expect("actor starts"));
        names
    }
}

#[test]
fn members_are_listed_once_sharing_has_returned() {
    run_cluster(1, async |cluster| {
        let [a] = Host::sharing(cluster).await;
        for number in 0..200 {
            a.group("room").join(&a.spawn(&number.to_string()).await);
        }

        let b = Host::start(cluster, "b").await;
        b.node.connect("a").await.unwrap();
        let started_at = Instant::now();
        b.node.share_groups::<PlayerMsg>().await.unwrap();
        assert!(started_at.elapsed() < SECOND);
        assert_eq!(b.listed("room"), a.listed("room"));

        let player = b.group("room").pick().unwrap();
        player.hear(7).await.unwrap();
        assert_eq!(player.heard().await.unwrap(), [7]);
    });
}

#[test]
fn burst_reaches_all_members_beside_a_crashed_node() {
    run_cluster(1, async |cluster| {
        let hosts: [_; 3] = Host::sharing(cluster).await;
        let mut players = Vec::new();
        for (host, name) in hosts.iter().zip(NAMES) {
            let player = host.spawn(name).await;
            host.group("room").join(&player);
            players.push(player);
        }
        sleep(SECOND).await;
        let mut dead_letters = hosts[0].system.dead_letters(2_000);
        cluster.kill("c");

        let room = hosts[0].group("room");
        for number in 0..1_000 {
            assert_eq!(room.try_broadcast(|| PlayerMsg::Hear(number)).delivered, 3);
        }
        sleep(SECOND).await;
        for player in &players[..2] {
            assert!(player.heard().await.unwrap().into_iter().eq(0..1_000));
        }

        sleep(30 * SECOND).await;
        assert_eq!(hosts[0].listed("room"), ["a", "b"]);
        let lost = std::iter::from_fn(|| dead_letters.try_recv());
        let lost = lost.filter(|letter| letter.message_type == type_name::<PlayerMsg>());
        assert_eq!(lost.count(), 1_000);
    });
}

#[test]
fn membership_outlasts_the_node_that_added_it() {
    run_cluster(1, async |cluster| {
        let [a, b, c] = Host::sharing(cluster).await;
        a.spawn("ann").await;
        b.group("room").join(&b.lookup("a", "ann").await);
        sleep(SECOND).await;

        b.system.shutdown().await.unwrap();
        sleep(SECOND).await;
        assert_eq!(a.listed("room"), ["ann"]);
        assert_eq!(c.listed("room"), ["ann"]);
    });
}

/// Makes random changes on three nodes. Those of one round are made by one node in quick
/// succession, so that the nodes must end up with the members that a single node would have.
fn check_random_changes(seed: u64) {
    run_cluster(seed, async |cluster| {
        let mut rng = SplitMix64::new(seed);
        let hosts: [_; NAMES.len()] = Host::sharing(cluster).await;

        // Each node has a reference to each player.
        let mut players = vec![Vec::new(); NAMES.len()];
        for number in 0..2 * NAMES.len() {
            let name = number.to_string();
            let local = hosts[number % NAMES.len()].spawn(&name).await;
            for (index, host) in hosts.iter().enumerate() {
                players[index].push(if index == number % NAMES.len() {
                    local.clone()
                } else {
                    host.lookup(NAMES[number % NAMES.len()], &name).await
                });
            }
        }

        let mut watched = Vec::new();
        for host in &hosts {
            watched.push(host.watch("room").await);
        }

        let mut expected = Names::new();
        for _ in 0..20 {
            let index = rng.below(NAMES.len() as u64) as usize;
            let room = hosts[index].group("room");
            for _ in 0..8 {
                let player = &players[index][rng.below(2 * NAMES.len() as u64) as usize];
                if rng.below(2) == 0 {
                    room.join(player);
                    expected.insert(name_of(player));
                } else {
                    room.leave(player);
                    expected.remove(&name_of(player));
                }
                sleep(Duration::from_millis(rng.choose(&[0, 0, 1, 3, 10]))).await;
            }

            if rng.below(4) == 0 {
                cluster.reset_connections("a", "b");
            }
            sleep(3 * SECOND).await;

            for (host, watched) in hosts.iter().zip(&watched) {
                assert_eq!(host.listed("room"), Vec::from_iter(expected.clone()));
                assert_eq!(*watched.lock(), expected);
            }
        }
    });
}

#[test]
fn any_node_changes_a_group_as_one_node_would_under_random_faults() {
    for_seeds(effort::seeds(0..30), check_random_changes);
}

#[test]
fn one_more_member_costs_the_same_in_a_large_group() {
    let cost_of_one_more = |count: usize| {
        run_cluster(1, async |cluster| {
            let [a, b] = Host::sharing(cluster).await;
            let watched = b.watch("room").await;
            for number in 0..count {
                a.group("room").join(&a.spawn(&number.to_string()).await);
            }
            let last = a.spawn("last").await;
            sleep(10 * SECOND).await;

            let bytes = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&bytes);
            cluster.on_send(move |_, _, sent| {
                counter.fetch_add(sent.len(), Ordering::Relaxed);
            });
            a.group("room").join(&last);
            sleep(SECOND / 10).await;

            assert_eq!(watched.lock().len(), count + 1);
            bytes.load(Ordering::Relaxed)
        })
    };

    let small = cost_of_one_more(100);
    let large = cost_of_one_more(if effort::IS_FULL { 10_000 } else { 1_000 });
    assert!(large <= 2 * small, "{large} bytes against {small}");
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_shares_a_hundred_thousand_groups() {
    run_cluster(1, async |cluster| {
        let [a, b] = Host::sharing(cluster).await;
        let names = || (0..100_000).map(|number| format!("room:{number}"));
        let mut players = Vec::new();
        for name in names() {
            let player = a.system.spawn_value(Player::default()).await.unwrap();
            a.group(&name).join(&player);
            players.push(player);
        }
        sleep(30 * SECOND).await;
        assert!(names().all(|name| b.group(&name).members().len() == 1));

        // The members have left room for other references.
        a.spawn("ann").await;
        b.lookup("a", "ann").await;

        players.iter().for_each(ActorRef::stop);
        sleep(30 * SECOND).await;
        assert!(names().all(|name| b.group(&name).members().is_empty()));
    });
}

#[test]
fn member_that_leaves_and_returns_gets_its_broadcasts_in_order() {
    run_cluster(1, async |cluster| {
        let [a, b] = Host::sharing(cluster).await;
        let player = b.spawn("ann").await;
        let member = a.lookup("b", "ann").await;

        for round in [0..500, 500..1_000] {
            let room = a.group("room");
            room.join(&member);
            for number in round {
                assert_eq!(room.try_broadcast(|| PlayerMsg::Hear(number)).delivered, 1);
            }
            room.leave(&member);
        }

        sleep(5 * SECOND).await;
        assert_eq!(player.heard().await.unwrap(), Vec::from_iter(0..1_000));
    });
}
