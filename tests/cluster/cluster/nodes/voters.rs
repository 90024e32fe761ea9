//! Only voters store entities and sagas, and the other nodes use their stores.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::cluster::backup::{Store, force_new_cluster};
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::durable::{FeedItem, Projection};
use greenroom::saga::{SagaDefinition, StepContext, StepError};
use greenroom::testkit::ClusterFault::{Crash, Partition, Pause};
use greenroom::testkit::MemoryNetwork;
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::inspect::list_journals;
use greenroom::unstable::journal::RecordKey;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use greenroom::unstable::testkit::SimulatedClusterExt;
use greenroom_support::wait::eventually;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::orders::{Services, check_shipments, expected_outcome, run_order};
use crate::shop::{
    Counter, CounterCalls as _, Deployment, VOTERS, add, assert_contains, counters, number,
    simulation, start, stop, three_slow_voters, wait_until_ready,
};

pub(crate) const DATA_LOGS: [&str; 1] = ["greenroom.events"];

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn with_admin(builder: ClusterBuilder) -> ClusterBuilder {
    let admin = format!("listen = '127.0.0.1:0', token = '{TOKEN}', allow_writes = true");
    builder.toml(&format!("admin = {{{admin}}}"))
}

/// Promotes `node` with `PUT` or demotes it with `DELETE`, through the admin API of `endpoint`.
pub(crate) async fn change_voter(endpoint: &Cluster, method: &str, node: &str) {
    let api = endpoint.admin_address().expect("the admin API is enabled");
    let request = format!(
        "{method} /v1/voters/{node} HTTP/1.1\r\nhost: {api}\r\nconnection: close\r\n\
         authorization: Bearer {TOKEN}\r\ncontent-length: 0\r\n\r\n"
    );

    let succeeds = async || {
        let mut stream = TcpStream::connect(api).await.expect("connect");
        stream.write_all(request.as_bytes()).await.expect("send");
        let mut response = String::new();
        let read = stream.read_to_string(&mut response).await;
        read.is_ok() && response.starts_with("HTTP/1.1 2")
    };
    eventually("the voters have changed", succeeds).await;
}

pub(crate) async fn has_data_logs(node: &Cluster) -> bool {
    let replicas = node.inspect().await.replicas;
    DATA_LOGS.iter().any(|log| replicas.contains_key(*log))
}

fn stores_data_logs(disk: &MemoryDisk) -> bool {
    let copy = MemoryDisk::default();
    copy.copy_from(disk);
    let journals = list_journals(&mut MemoryStorage::with_disk(&copy));
    let mut journals = journals.expect("the disk is readable").into_iter();
    journals.any(|journal| DATA_LOGS.contains(&journal.name.as_str()))
}

/// Gives all shards to the nodes that do not vote.
fn idle_voters(node: usize, builder: ClusterBuilder) -> ClusterBuilder {
    three_slow_voters(node, builder).weight(u32::from(node >= 3))
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn other_nodes_run_entities_sagas_and_projections_without_storing_them() {
    let setup = async |cluster: Cluster| {
        let counters = counters(&cluster).await;
        let projected = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&projected);
        let projection = Projection::at_least_once("count", move |_: FeedItem<Counter>| {
            count.fetch_add(1, Ordering::Relaxed);
            ready(Ok(()))
        });
        cluster.project(projection).await.unwrap();

        let orders = Services::default().orders(&cluster, 1).await;
        (counters, orders, projected)
    };

    let nodes = simulation(4, setup).configure(idle_voters).repeat_every(1);
    nodes.run(0..1, async |sim| {
        let (counters, orders, projected) = &*sim.node(3).await;
        add(counters, "a", 1).await;
        counters.get("a").add_after(SECOND, 2).await.unwrap();
        counters.get("b").forward("a".to_owned(), 4).await.unwrap();

        for order in 0..4 {
            let outcome = run_order(orders, order).await;
            assert_eq!(outcome.unwrap(), expected_outcome(order));
        }

        check_shipments(orders, 0..4).await;
        let has_all = async || projected.load(Ordering::Relaxed) >= 3;
        eventually("the events are projected", has_all).await;
        sim.inject_for(Crash(3), SECOND).await;
        assert_eq!(add(&sim.node(3).await.0, "a", 0).await, 7);

        sim.settle().await;
        for node in 0..4 {
            let cluster = sim.cluster(node).await;
            let is_voter = node < 3;
            assert_eq!(has_data_logs(&cluster).await, is_voter);
            assert_eq!(stores_data_logs(&sim.disks(node)[0]), is_voter);

            match cluster.backup(Store::Replicated, Vec::new()).await {
                Err(error) if !is_voter => assert_contains(&error.to_string(), &["use a voter"]),
                result => assert!(result.is_ok() && is_voter, "n{node}: {result:?}"),
            }
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn other_nodes_keep_writing_while_the_leader_is_lost() {
    let nodes = simulation(5, async |cluster| counters(&cluster).await);
    nodes.configure(idle_voters).run(0..1, async |sim| {
        let counters = sim.node(3).await;
        let mut count = 0;

        // The shards must have spread, because a handoff would delay the calls too.
        sleep(6 * SECOND).await;
        for fault in [Crash, Pause, |node| Partition(vec![node])] {
            sim.settle().await;
            let logs = sim.cluster(0).await.inspect().await.logs;
            let leader = number(&logs[DATA_LOGS[0]].as_ref().unwrap().node);
            let write = async |key: u32| {
                for expected in count + 1..=count + 10 {
                    let started_at = Instant::now();
                    assert_eq!(add(&counters, &key.to_string(), 1).await, expected);
                    // In virtual time. A request to a voter times out after 5 s.
                    assert!(started_at.elapsed() < 5 * SECOND, "{}", fault(leader));
                }
            };

            let inject = async {
                sleep(SECOND / 20).await;
                sim.inject(fault(leader));
            };
            join(join_all((0..6).map(write)), inject).await;
            count += 10;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn saga_records_larger_than_a_message_are_read_through_a_voter() {
    const SIZE: usize = 400_000;

    let mut deployment = Deployment::default();
    let mut builder = |name| deployment.builder(name).voters([("n1", "n1:7000")]);
    let voter = start(builder("n1")).await;
    let other = start(builder("n2")).await;

    let report =
        SagaDefinition::builder("report").retriable("write", [], |step: StepContext<u8>| {
            step.persist_with_step(16, (*step.input()).into(), vec![7; SIZE]);
            ready(Ok::<_, StepError>(()))
        });
    let reports = other.sagas("reports", report.build().unwrap()).await;
    let reports = reports.unwrap();

    // These IDs hash to the first partition.
    let is_first = |number: &u8| RecordKey::new(&number.to_string(), 0, 0).journal >> 60 == 0;
    let numbers: Vec<_> = (0..=u8::MAX).filter(is_first).collect();
    assert!(numbers.len() * SIZE > 4 << 20);

    for &number in &numbers {
        assert_eq!(
            reports.run(number.to_string(), number).await.unwrap(),
            Ok(())
        );
    }

    let expected = numbers
        .iter()
        .map(|number| (u64::from(*number), vec![7; SIZE]));
    assert!(reports.records(16).await.unwrap().into_iter().eq(expected));

    stop(&voter).await;
    let reasons = other.readiness().await.unwrap_err().to_string();
    assert_contains(
        &reasons,
        &["\"greenroom.events\" is not served by any voter"],
    );
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn voters_that_lose_their_disks_in_turn_copy_the_entities_before_they_are_ready() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["n1", "n2", "n3", "n4"]).await;
    let on_learner = counters(&nodes[3]).await;
    for (index, name) in VOTERS.into_iter().enumerate() {
        wait_until_ready(&nodes).await;
        assert_eq!(add(&on_learner, "a", 1).await, index as u64 + 1);
        stop(&nodes[index]).await;
        deployment.disks.remove(name);
        nodes[index] = deployment.start(name).await;
    }

    wait_until_ready(&nodes).await;
    let on_voter = counters(&nodes[0]).await;
    stop(&nodes[3]).await;
    assert_eq!(add(&on_voter, "a", 1).await, 4);
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn data_logs_follow_promotion_demotion_and_a_second_promotion() {
    let network = MemoryNetwork::default();
    let dir = TempDir::new().unwrap();
    let start_node = |name: &str| {
        let builder = with_admin(Cluster::builder());
        let network = network.clone();
        let builder = builder.voters([("n1", "n1:7000")]).node_name(name);
        let builder = builder.listen(format!("{name}:7000"));
        let builder = builder.data_dir(dir.path().join(name));
        start(builder.configure_node(move |node| node.with_network(&network)))
    };

    let demote = async |node: &Cluster| {
        change_voter(node, "DELETE", node.node().name()).await;
        let has_left = async || {
            // A replica is reported as unresponsive while it is being deleted.
            !has_data_logs(node).await && node.inspect().await.unresponsive.is_empty()
        };
        eventually("the replicas are deleted", has_left).await;
    };

    let [mut first, second] = [start_node("n1").await, start_node("n2").await];
    wait_until_ready(&[first.clone(), second.clone()]).await;
    let on_second = counters(&second).await;
    assert_eq!(add(&on_second, "a", 1).await, 1);
    assert!(!has_data_logs(&second).await);

    // The command returns only once the new voter has the data.
    change_voter(&first, "PUT", "n2").await;
    assert!(has_data_logs(&second).await);

    demote(&first).await;
    assert_eq!(add(&on_second, "a", 1).await, 2);

    // Its settings list it as the only voter, but it must not create empty logs.
    stop(&first).await;
    first = start_node("n1").await;
    wait_until_ready(&[first.clone()]).await;
    assert!(!has_data_logs(&first).await);

    // The second promotion of n2 starts new replicas in the process that had the first ones.
    for (count, to, from) in [(3, &first, &second), (4, &second, &first)] {
        change_voter(from, "PUT", to.node().name()).await;
        demote(from).await;
        assert_eq!(add(&on_second, "a", 1).await, count);
    }

    wait_until_ready(&[first.clone(), second.clone()]).await;
    stop(&first).await;
    stop(&second).await;

    let refused = force_new_cluster(dir.path().join("n1"), 1).await;
    assert_contains(&refused.unwrap_err().to_string(), &["use a voter"]);

    force_new_cluster(dir.path().join("n2"), 1).await.unwrap();
}
