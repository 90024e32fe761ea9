//! Bootstrap by expected size, on a simulated network.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{MemoryNetwork, TestCluster, for_seeds, run_cluster};
use greenroom_cluster::{Cluster, ClusterBuilderExt, ClusterExt};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{KeyValue, MemberKind, ReplicatedLog, ReplicatedLogExt};
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep, timeout};

use crate::nodes::voters::{DATA_LOGS, change_voter, has_data_logs, with_admin};
use crate::shop::{add, assert_contains, counters, start, stop, wait_until_ready};

/// Slow timers, which make virtual time cheap.
const TIMERS: &str = "
    raft = {heartbeat_interval = '1s', election_timeout_min = '3s', election_timeout_max = '5s'}
    sharding = {shard_count = 4, lease_duration = '10s'}";

/// The settings and the disk of a node, and its latest process.
#[derive(Default)]
struct Host {
    address: String,
    toml: String,
    disk: MemoryDisk,
    cluster: Option<Cluster>,
}

/// The nodes `n0`, `n1` and so on. Each starts at the [`address`] with its number.
struct Hosts<'a> {
    network: &'a TestCluster,
    hosts: Rc<RefCell<BTreeMap<usize, Host>>>,
}

fn address(number: usize) -> String {
    format!("ip{number}:7000")
}

/// Returns the settings of a node whose discovery lists `addresses`.
fn expecting(voters: &str, addresses: &[usize]) -> String {
    let addresses: Vec<_> = addresses.iter().copied().map(address).collect();
    format!("cluster.expected_voters = {voters}\ndiscovery.addresses = {addresses:?}")
}

impl<'a> Hosts<'a> {
    fn new(network: &'a TestCluster) -> Self {
        let hosts = Rc::default();
        Self { network, hosts }
    }

    async fn start(&self, id: usize, toml: String) {
        let host = Host {
            address: address(id),
            toml,
            ..Host::default()
        };
        self.hosts.borrow_mut().insert(id, host);

        let hosts = Rc::clone(&self.hosts);
        let setup = async move |system: System, node: NodeBuilder| {
            let builder = {
                let host = &hosts.borrow()[&id];
                let builder = Cluster::builder().toml(TIMERS).toml(&host.toml);
                let replicas = MemoryStorage::with_disk(&host.disk);
                let builder = builder.storage(replicas, MemoryStorage::default());
                builder.node_name(format!("n{id}")).listen(&host.address)
            };

            let builder = builder.configure_node(|_| node.down_after(Duration::MAX));
            let cluster = builder.start(&system).await.expect("start the node");
            hosts.borrow_mut().entry(id).or_default().cluster = Some(cluster);
        };

        let name = format!("n{id}");
        self.network.start_as(&address(id), &name, setup).await;
    }

    async fn start_all(&self, ids: &[usize], toml: &str) {
        join_all(ids.iter().map(|id| self.start(*id, toml.to_owned()))).await;
    }

    /// Kills a node, applies `change`, and starts it again.
    async fn restart(&self, id: usize, change: impl FnOnce(&mut Host)) {
        self.kill(&[id]);
        change(self.hosts.borrow_mut().entry(id).or_default());
        let moved = self.hosts.borrow()[&id].address.clone();
        self.network.restart_at(&address(id), &moved).await;
    }

    async fn restart_empty(&self, id: usize) {
        let erase = |host: &mut Host| host.disk = MemoryDisk::default();
        self.restart(id, erase).await;
    }

    fn kill(&self, ids: &[usize]) {
        ids.iter().for_each(|id| self.network.kill(&address(*id)));
    }

    fn isolate(&self, ids: &[usize]) {
        let group: Vec<_> = ids.iter().copied().map(address).collect();
        let group: Vec<_> = group.iter().map(String::as_str).collect();
        self.network.isolate(&group);
    }

    fn get(&self, id: usize) -> Cluster {
        let cluster = self.hosts.borrow()[&id].cluster.clone();
        cluster.expect("the node has started")
    }

    async fn assert_waiting(&self, id: usize, reason: &str) {
        let error = self.get(id).readiness().await;
        let error = error.expect_err("the node is waiting").to_string();
        assert_contains(&error, &["bootstrap is waiting", reason]);
    }

    async fn failure_of(&self, id: usize) -> String {
        let node = self.get(id);
        let failure = timeout(Duration::from_secs(30), node.system().failed()).await;
        failure.expect("the node fails").to_string()
    }

    /// Waits until the nodes are ready, see each other, and have the same leaders.
    async fn wait_for_one_cluster(&self, ids: &[usize]) {
        let deadline = Instant::now() + Duration::from_secs(150);
        loop {
            let mut problems = Vec::new();
            let mut leaders = BTreeSet::new();
            for node in ids.iter().map(|id| self.get(*id)) {
                let failure = node.system().failed().now_or_never();
                assert!(failure.is_none(), "{node:?} has failed: {failure:?}");

                problems.extend(
                    node.readiness()
                        .await
                        .err()
                        .map(|reason| format!("{node:?} {reason}")),
                );

                let members = node.membership().members().await.expect("a member");
                if members.len() != ids.len() {
                    problems.push(format!("{node:?} has {} members", members.len()));
                }

                let mut logs = node.inspect().await.logs;
                logs.retain(|name, _| !DATA_LOGS.contains(&name.as_str()));
                leaders.insert(format!("{logs:?}"));
            }

            if problems.is_empty() && leaders.len() == 1 {
                return;
            }

            let is_late = Instant::now() > deadline;
            assert!(!is_late, "not one cluster: {problems:#?} {leaders:#?}");

            sleep(Duration::from_secs(2)).await;
        }
    }

    /// Opens the log `name` on the nodes, and returns the voters on which they agree.
    async fn voters_of(&self, name: &str, ids: &[usize]) -> Vec<String> {
        let logs = ids.iter().map(async |id| self.get(*id).log(name).await);
        let logs = timeout(Duration::from_secs(120), join_all(logs)).await;
        let logs = logs.expect("the log starts");
        self.wait_for_one_cluster(ids).await;
        sleep(Duration::from_secs(5)).await;

        let mut answers = BTreeSet::new();
        for log in logs {
            answers.insert(voters(&log.expect("open the log")).await);
        }

        assert_eq!(answers.len(), 1, "different voters: {answers:?}");
        answers.pop_first().expect("there is a node")
    }
}

async fn voters(log: &ReplicatedLog<KeyValue>) -> Vec<String> {
    let status = log.raft_handle().expect("embedded Raft").status().await;
    let members = status.expect("the replica runs").members;
    let voters = members
        .members()
        .filter(|member| member.1 == MemberKind::Voter);
    voters.map(|(id, _)| id.node.to_string()).collect()
}

const SEVEN: [usize; 7] = [0, 1, 2, 3, 4, 5, 6];

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn seven_nodes_with_partial_views_form_one_cluster_under_random_faults() {
    for_seeds(0..1, |seed| {
        run_cluster(seed, async |network| {
            let hosts = Hosts::new(network);
            let dice = System::builder("dice")
                .seed(std::array::from_fn(|index| seed.to_le_bytes()[index % 8]));
            let dice = dice.build();
            let random = |bound: u64| (dice.random() % bound) as usize;
            let mut order = SEVEN;
            (1..7).for_each(|index| order.swap(index, random(index as u64 + 1)));

            // Both sides have enough nodes. The only node that all lists have is `order[0]`.
            let (left, right) = order.split_at(3 + random(2));
            for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (a, b))) {
                network.partition(&address(*a), &address(*b));
            }

            for id in order {
                let side = if left.contains(&id) { left } else { right };
                let mut view: Vec<_> = side.iter().copied().filter(|_| random(4) > 0).collect();
                view.push(order[0]);
                hosts.start(id, expecting("3", &view)).await;
                sleep(Duration::from_millis(random(2_000) as u64)).await;
            }

            // In half of the runs, the faults hit the first start itself.
            sleep(Duration::from_secs(seed % 2 * 15)).await;
            let killable = [address(order[random(7)]), address(order[random(7)])];
            let killable: BTreeSet<_> = killable.iter().map(String::as_str).collect();
            let killable: Vec<_> = killable.into_iter().collect();
            let faults = Duration::from_secs(20);
            network.inject_random_faults(faults, &killable).await;
            hosts.restart_empty(order[1 + random(6)]).await;
            network.heal_all();
            hosts.wait_for_one_cluster(&SEVEN).await;
            assert_eq!(hosts.voters_of("new", &SEVEN).await.len(), 3);
        });
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn neither_side_of_a_partition_starts_and_the_lowest_names_vote() {
    run_cluster(1, async |network| {
        let hosts = Hosts::new(network);
        hosts.start_all(&SEVEN, &expecting("3", &SEVEN)).await;
        hosts.isolate(&[0, 2, 4]);
        sleep(Duration::from_secs(40)).await;
        hosts.assert_waiting(0, "no answer from 4 of").await;
        hosts.assert_waiting(1, "such as ip0:7000").await;
        network.heal_all();
        assert_eq!(hosts.voters_of("new", &SEVEN).await, ["n0", "n1", "n2"]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn named_voters_keep_groups_that_never_meet_from_both_starting() {
    run_cluster(2, async |network| {
        let hosts = Hosts::new(network);
        let names = "['n3', 'n4', 'n5']";
        for ids in [[0, 1, 2], [3, 4, 5]] {
            hosts.start_all(&ids, &expecting(names, &ids)).await;
        }

        assert_eq!(hosts.voters_of("new", &[3, 4, 5]).await, ["n3", "n4", "n5"]);
        hosts.assert_waiting(0, "voter n3 was not found").await;
    });
}

#[test]
fn readiness_reports_missing_nodes_and_differing_settings() {
    run_cluster(3, async |network| {
        let hosts = Hosts::new(network);
        hosts.start_all(&[0, 1], &expecting("3", &[0])).await;
        sleep(Duration::from_secs(10)).await;
        hosts.assert_waiting(0, "found 2 of 3 expected").await;
        hosts.start(2, expecting("1", &[0])).await;
        sleep(Duration::from_secs(10)).await;
        hosts.assert_waiting(0, "is 3 here and 1 on n2").await;
        hosts.assert_waiting(2, "is 1 here and 3 on n0").await;
        hosts
            .start(3, expecting("1", &[3]) + "\ncluster.id = 1")
            .await;

        sleep(Duration::from_secs(5)).await;
        hosts
            .assert_waiting(3, "no node has the recovered data")
            .await;
        hosts
            .start(4, expecting("1", &[4]) + "\ncluster.must_exist = true")
            .await;
        sleep(Duration::from_secs(5)).await;
        hosts.assert_waiting(4, "no node has its data").await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn nodes_without_data_join_the_cluster_and_never_replace_it() {
    run_cluster(4, async |network| {
        let hosts = Hosts::new(network);
        let all = [0, 1, 2, 3, 4, 5];
        hosts.start_all(&[3, 4, 5], &expecting("3", &[3])).await;
        add(&counters(&hosts.get(3)).await, "tea", 7).await;

        // Enough nodes for a cluster, with lower names, while the existing one has no leader.
        hosts.isolate(&[4]);
        hosts.isolate(&[5]);
        sleep(Duration::from_secs(10)).await;
        hosts
            .start_all(&[0, 1, 2], &expecting("3", &[0, 1, 2, 3]))
            .await;

        // The earlier partitions do not include the new nodes, which n3 may refer to the others.
        hosts.isolate(&[4]);
        hosts.isolate(&[5]);
        sleep(Duration::from_secs(15)).await;
        hosts.assert_waiting(0, "n3 belongs to a cluster").await;
        network.heal_all();
        hosts.wait_for_one_cluster(&all).await;

        hosts.restart_empty(3).await;
        let restarted = counters(&hosts.get(3)).await;
        assert_eq!(hosts.voters_of("new", &all).await, ["n3", "n4", "n5"]);
        assert_eq!(add(&restarted, "tea", 1).await, 8);

        for id in all {
            assert_eq!(has_data_logs(&hosts.get(id)).await, id >= 3, "n{id}");
        }

        // Only the learners still have logs.
        hosts.kill(&[3, 4, 5]);
        for id in [3, 4, 5] {
            let erase = |host: &mut Host| {
                host.disk = MemoryDisk::default();
                host.toml = expecting("3", &all);
            };
            hosts.restart(id, erase).await;
        }

        sleep(Duration::from_secs(12)).await;
        hosts.assert_waiting(3, "has no leader").await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn the_smaller_of_two_clusters_stops_when_they_meet() {
    run_cluster(8, async |network| {
        let hosts = Hosts::new(network);
        let three = [1, 2, 3];
        hosts.start(0, String::new()).await;
        hosts.start_all(&three, &expecting("3", &three)).await;
        hosts.wait_for_one_cluster(&[0]).await;
        hosts.wait_for_one_cluster(&three).await;

        // A node that has run alone keeps its own logs when it gets the cluster's settings.
        hosts
            .restart(0, |host| host.toml = expecting("3", &three))
            .await;

        let failure = hosts.failure_of(0).await;
        assert_contains(&failure, &["separate clusters", r#"{"n1", "n2", "n3"}"#]);

        hosts.wait_for_one_cluster(&three).await;
        hosts.restart_empty(0).await;
        hosts.wait_for_one_cluster(&[0, 1, 2, 3]).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn a_cluster_that_formed_while_another_was_stopped_does_not_run_beside_it() {
    run_cluster(9, async |network| {
        let hosts = Hosts::new(network);
        let all = [0, 1, 2, 3, 4, 5];

        for ids in [[0, 1, 2], [3, 4, 5]] {
            hosts.start_all(&ids, &expecting("3", &ids)).await;
            hosts.wait_for_one_cluster(&ids).await;
            hosts.kill(&ids);
        }

        for id in all {
            hosts
                .restart(id, |host| host.toml = expecting("3", &all))
                .await;
        }

        sleep(Duration::from_secs(30)).await;
        let runs = |id: &usize| hosts.get(*id).system().failed().now_or_never().is_none();
        assert!(!(all[..3].iter().any(runs) && all[3..].iter().any(runs)));

        hosts.kill(&all);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn voters_are_found_after_all_addresses_change() {
    run_cluster(5, async |network| {
        let hosts = Hosts::new(network);
        let all = [0, 1, 2];
        hosts.start_all(&all, &expecting("3", &all)).await;
        add(&counters(&hosts.get(0)).await, "tea", 7).await;
        hosts.kill(&all);

        for (id, moved) in [(0, 10), (1, 11), (2, 12)] {
            let change = |host: &mut Host| {
                host.address = address(moved);
                host.toml = expecting("3", &[10, 11, 12]);
            };
            hosts.restart(id, change).await;
        }

        let restarted = counters(&hosts.get(0)).await;
        hosts.wait_for_one_cluster(&all).await;
        assert_eq!(add(&restarted, "tea", 1).await, 8);

        // The addresses on disk suffice if discovery is of no use.
        hosts.kill(&all);
        for id in all {
            hosts
                .restart(id, |host| host.toml = expecting("3", &[99]))
                .await;
        }

        counters(&hosts.get(0)).await;
        hosts.wait_for_one_cluster(&all).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn voters_come_from_the_logs_and_not_from_the_settings() {
    run_cluster(6, async |network| {
        let hosts = Hosts::new(network);
        let all = [0, 1, 2];
        hosts
            .start_all(&all, "cluster.voters.n2 = 'ip2:7000'")
            .await;
        hosts.wait_for_one_cluster(&all).await;

        for id in all {
            hosts
                .restart(id, |host| host.toml = expecting("3", &all))
                .await;
            hosts.wait_for_one_cluster(&all).await;
        }

        hosts.restart_empty(0).await;
        assert_eq!(hosts.voters_of("new", &all).await, ["n2"]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn a_learner_joins_although_it_does_not_know_the_leader() {
    run_cluster(7, async |network| {
        let hosts = Hosts::new(network);
        let voters = "cluster.voters = {n0 = 'ip0:7000', n1 = 'ip1:7000', n2 = 'ip2:7000'}";
        hosts.start_all(&[0, 1, 2], voters).await;
        hosts.wait_for_one_cluster(&[0, 1, 2]).await;

        let logs = hosts.get(0).inspect().await.logs;
        let leader = &logs["greenroom.locks"].as_ref().unwrap().node;
        let other = usize::from(leader == "n0");
        hosts
            .start(3, format!("cluster.voters.n{other} = '{}'", address(other)))
            .await;
        hosts.wait_for_one_cluster(&[0, 1, 2, 3]).await;
    });
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn voter_changes_through_the_admin_api_survive_the_loss_of_a_disk() {
    let network = MemoryNetwork::default();
    let all = [0, 1, 2, 3];
    let start_empty = |id: usize| {
        let network = network.clone();
        let builder = Cluster::builder().toml(&expecting("1", &all));
        let builder = with_admin(builder).node_name(format!("n{id}"));
        let builder = builder.listen(address(id));
        let builder = builder.storage(MemoryStorage::default(), MemoryStorage::default());
        start(builder.configure_node(move |node| node.with_network(&network)))
    };

    let mut nodes = join_all(all.map(start_empty)).await;
    wait_until_ready(&nodes).await;

    for (method, node) in [("PUT", 1), ("PUT", 2), ("PUT", 3), ("DELETE", 0)] {
        change_voter(&nodes[1], method, &format!("n{node}")).await;
    }

    // The settings would make this node the only voter.
    stop(&nodes[0]).await;
    nodes[0] = start_empty(0).await;

    let logs = join_all(nodes.iter().map(|node| node.log::<KeyValue>("new")));
    for log in timeout(Duration::from_secs(120), logs).await.unwrap() {
        let log = log.unwrap();
        let is_current = async || voters(&log).await == ["n1", "n2", "n3"];
        eventually("the new log has the current voters", is_current).await;
    }

    join_all(nodes.iter().map(stop)).await;
}
