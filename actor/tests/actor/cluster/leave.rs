//! The shutdown of a node whose peer does not answer.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{TestCluster, run_cluster};
use tokio::time::{Instant, sleep};

use crate::support::secs;

struct Sink;

#[actor(remote = "test/sink@1")]
impl Sink {
    #[message]
    fn accept(&mut self) {}
}

async fn start(system: System, node: NodeBuilder) -> (System, Node) {
    let node = node.down_after(Duration::MAX).start(&system).await;
    let node = node.expect("node starts");
    let sink = system.spawn_value(Sink).await.expect("actor starts");
    node.publish("main", &sink);
    node.publish_control("control", &sink);
    (system, node)
}

/// Returns the system of the node "a", and its references to "b" on both channels.
async fn start_pair(cluster: &TestCluster) -> (System, Vec<ActorRef<SinkMsg>>) {
    let (system, a) = cluster.start("a", start).await;
    let (_, b) = cluster.start("b", start).await;

    // Idle connections are closed only if both nodes can dial.
    let peer = a.connect("b").await.expect("peer is reachable");
    b.connect("a").await.expect("peer is reachable");

    let mut sinks = Vec::new();
    for name in ["main", "control"] {
        sinks.push(peer.lookup(name).await.expect("actor is published"));
    }

    (system, sinks)
}

#[test]
fn silent_peer_is_waited_for_once() {
    let faults: [fn(&TestCluster); 3] = [
        |cluster| cluster.pause("b"),
        |cluster| cluster.partition("a", "b"),
        |cluster| cluster.block("b", "a"),
    ];

    // After the longer time, the connections are closed, and must be reopened to leave.
    for idle_for in [secs(1), secs(90)] {
        for fault in faults {
            for unacknowledged in 0..=2 {
                run_cluster(1, async |cluster| {
                    let (system, sinks) = start_pair(cluster).await;
                    sleep(idle_for).await;

                    fault(cluster);
                    for sink in &sinks[..unacknowledged] {
                        sink.accept().await.expect("tell succeeds");
                    }

                    let started_at = Instant::now();
                    system.shutdown().await.expect("system shuts down");
                    let elapsed = started_at.elapsed();
                    assert!(elapsed < secs(7), "{elapsed:?}");

                    let lost = system.dead_letter_counts().total();
                    assert_eq!(lost, unacknowledged as u64);
                    cluster.kill("b");
                });
            }
        }
    }
}

#[test]
fn peer_that_resumes_within_the_timeout_gets_everything() {
    run_cluster(1, async |cluster| {
        let (system, sinks) = start_pair(cluster).await;
        cluster.pause("b");
        for sink in &sinks {
            sink.accept().await.expect("tell succeeds");
        }

        let resume = async {
            sleep(secs(4)).await;
            cluster.resume("b");
        };
        let (result, ()) = tokio::join!(system.shutdown(), resume);
        result.expect("system shuts down");
        assert_eq!(system.dead_letter_counts().total(), 0);
    });
}
