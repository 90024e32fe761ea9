//! The log lines of a running cluster.

use std::sync::Arc;

use greenroom::durable::DurableConfig;
use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{self, run_cluster};
use greenroom_protocols::replicated_log::MemberKind;
use tokio::time::sleep;
use tracing::Level;

use super::deployment::{Deployment, SECOND};
use super::warnings::Warnings;
use crate::durable::custom_store::CustomStore;
use crate::durable::{Sum, start_runtime};
use crate::replicated_log::support::{Command, NODES, Registers, TestReplicas};

#[test]
fn killed_leader_logs_the_election_the_failure_and_one_handoff() {
    let lines = Warnings::with_level(Level::INFO);
    let _guard = lines.capture();
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        sleep(10 * SECOND).await;
        lines.assert_count(&["member joined", "node=ann", "member=bea"], 1);
        let [leader, first, second] = nodes.by_role();
        lines.clear();
        cluster.kill(leader);
        sleep(60 * SECOND).await;
        lines.assert_count(&["became Raft leader", "group=counter", "term="], 1);
        lines.assert_count(&["Raft leader changed", "group=counter", "leader="], 1);
        let member = format!("member={leader}");
        assert!(lines.count(&["member suspected", &member]) >= 1);
        lines.assert_count(&["member down", &member], 2);
        lines.assert_count(&["shards assigned", "entity_type=idle", first, second], 1);
    });
}

#[test]
fn isolated_leader_logs_that_it_stepped_down() {
    let lines = Warnings::with_level(Level::INFO);
    let _guard = lines.capture();
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        let [leader, ..] = nodes.by_role();
        lines.clear();
        cluster.isolate(&[leader]);
        sleep(10 * SECOND).await;
        let node = format!("node={leader}");
        lines.assert_count(&["stepped down", "group=counter", &node, "QuorumLost"], 1);
    });
}

#[test]
fn leaving_member_is_logged_by_each_other_member() {
    let lines = Warnings::with_level(Level::INFO);
    let _guard = lines.capture();
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        let (membership, ..) = nodes.host("cal").services.unwrap();
        membership.leave().await.unwrap();
        sleep(5 * SECOND).await;
        for node in ["node=ann", "node=bea"] {
            lines.assert_count(&["member left", node, "member=cal"], 1);
        }
    });
}

#[test]
fn snapshots_and_membership_changes_are_logged() {
    let lines = Warnings::with_level(Level::INFO);
    let _guard = lines.capture();
    run_cluster(1, async |cluster| {
        let replicas = TestReplicas::<Registers>::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let (log, node) = (replicas.log(leader), format!("node={leader}"));
        for _ in 0..25 {
            log.propose(&Command::Add(0, 1)).await.unwrap();
        }
        sleep(SECOND).await;
        lines.assert_count(&["snapshot taken", "group=registers", &node, "bytes="], 1);
        for _ in 0..200 {
            log.propose(&Command::Add(0, 1)).await.unwrap();
        }
        let members = NODES.into_iter().chain(["dan"]);
        let members = members.map(|name| (name, MemberKind::Voter)).collect();
        replicas.add(cluster, "dan", members).await;
        sleep(20 * SECOND).await;
        assert!(lines.count(&["snapshot installed", "node=dan", "index="]) >= 1);
        lines.assert_count(&["membership changed", &node, "dan:Voter"], 1);
    });
}

#[test]
fn protocol_traffic_to_a_killed_leader_logs_no_dead_letter_warning() {
    let warnings = Warnings::default();
    let _guard = warnings.capture();
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        let [leader, survivor, _] = nodes.by_role();
        cluster.kill(leader);
        // The killed process drops its own mailboxes.
        sleep(SECOND / 10).await;
        warnings.clear();
        sleep(60 * SECOND).await;
        warnings.assert_count(&["dead letter"], 0);
        let counts = nodes.host(survivor).system.unwrap().dead_letter_counts();
        assert!(counts.total() > 0, "{counts:?}");
    });
}

struct Sink;

#[actor(remote = "test/sink@1")]
impl Sink {
    #[message]
    fn put(&mut self, _value: u32) {}
}

#[test]
fn lost_user_message_is_logged_with_its_target_and_type() {
    let warnings = Warnings::default();
    let _guard = warnings.capture();
    run_cluster(1, async |cluster| {
        let start = async |system: System, node: NodeBuilder| {
            let node = node.down_after(5 * SECOND).start(&system).await.unwrap();
            let sink = system.spawn("sink", || Sink).await.unwrap();
            node.publish("sink", &sink);
            (system, node, sink)
        };
        let (system, node, _sink) = cluster.start("ann", start).await;
        let _bea = cluster.start("bea", start).await;
        let peer = node.connect("bea").await.unwrap();
        let sink = peer.lookup::<SinkMsg>("sink").await.unwrap();
        // Until the peer confirms the lookup as handled, it would count as lost too.
        sleep(SECOND).await;
        cluster.kill("bea");
        sink.put(1).await.unwrap();
        sleep(30 * SECOND).await;
        warnings.assert_count(
            &["dead letter", "node=\"bea\"", "/sink", "SinkMsg", "count=1"],
            1,
        );
        assert_eq!(system.dead_letter_counts().total(), 1);
    });
}

#[test]
fn failing_entity_store_warns_every_ten_seconds() {
    let warnings = Warnings::default();
    let _guard = warnings.capture();
    testkit::run(1, async |system| {
        let runtime = start_runtime(&system, Arc::new(CustomStore::down())).await;
        let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
        let _sums = sums.unwrap();
        for count in 1..=2 {
            sleep(9 * SECOND).await;
            let parts = ["cannot open entities", "sums", "the store is down"];
            warnings.assert_count(&parts, count);
        }
    });
}
