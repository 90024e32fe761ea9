//! The log lines of replicas, lost messages and entity stores.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{self, run_cluster};
use greenroom_durable::DurableConfig;
use greenroom_protocols::journal::StorageError;
use greenroom_protocols::replicated_log::MemberKind;
use greenroom_support::logs::{Filter, Logs};
use tokio::time::sleep;
use tracing::Level;

use crate::entities::{Sum, start_runtime};
use crate::replicas::{Command, NODES, Registers, TestReplicas};
use crate::test_store::{Hooks, StoreCall, TestStore};

const SECOND: Duration = Duration::from_secs(1);

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn snapshots_and_membership_changes_are_logged() {
    let lines = Logs::capture(Filter::Level(Level::INFO));

    run_cluster(1, async |cluster| {
        let replicas = TestReplicas::<Registers>::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let log = replicas.log(leader);
        let node = format!("node={leader}");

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

struct Sink;

#[actor(remote = "test/sink@1")]
impl Sink {
    #[message]
    fn put(&mut self, _value: u32) {}
}

#[test]
fn lost_user_message_is_logged_with_its_target_and_type() {
    let warnings = Logs::capture(Filter::Level(Level::WARN));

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

/// Fails each call to a store.
#[derive(Debug)]
struct Outage;

impl Hooks for Outage {
    async fn before(&self, _: StoreCall<'_>) -> Result<(), StorageError> {
        Err(StorageError::new("the store is down"))
    }
}

#[test]
fn failing_entity_store_warns_every_ten_seconds() {
    let warnings = Logs::capture(Filter::Level(Level::WARN));

    testkit::run(1, async |system| {
        let runtime = start_runtime(&system, Arc::new(TestStore::in_memory(Outage))).await;
        let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
        let _sums = sums.unwrap();

        for count in 1..=2 {
            sleep(9 * SECOND).await;
            let parts = ["cannot open entities", "sums", "the store is down"];
            warnings.assert_count(&parts, count);
        }
    });
}
