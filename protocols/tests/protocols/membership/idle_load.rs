//! What the connections of idle members cost, and which peers they notice.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_protocols::membership::Membership;
use tokio::time::{sleep, timeout};

use super::support::{Greeter, TestMembers};

async fn join(system: System, node: NodeBuilder) {
    let node = node.start(&system).await.expect("the node starts");
    let builder = Membership::builder(&node).advertise_address(node.name());
    let started = builder.seeds(["n0"]).start(&system).await;
    started.expect("membership starts");
}

fn idle_writes_per_node(node_count: u32) -> u32 {
    run_cluster(1, async |cluster| {
        for node in 0..node_count {
            cluster.start(&format!("n{node}"), join).await;
        }
        sleep(Duration::from_secs(90)).await;

        let writes = Arc::<AtomicU32>::default();
        let counter = Arc::clone(&writes);
        cluster.on_send(move |_, _, _| _ = counter.fetch_add(1, Relaxed));
        sleep(Duration::from_secs(30)).await;
        writes.load(Relaxed) / node_count
    })
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn idle_load_does_not_grow_with_the_cluster() {
    let [small, large] = [10, 40].map(idle_writes_per_node);
    assert!(large < small * 3 / 2, "{large} writes against {small}");
}

#[test]
fn peers_that_membership_does_not_watch_keep_their_timeout() {
    run_cluster(1, async |cluster| {
        let members = TestMembers::start(cluster).await;
        let client = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let greeter = system.spawn("greeter", Greeter::default).await;
            node.publish("greeter", &greeter.expect("the actor starts"));
        };
        cluster.start("client", client).await;

        // `ann` is no member when `eve` fails, by when their connection is closed for being idle.
        let ann = members.get("ann");
        let of_client = ann.lookup_greeter("client").await;
        let of_member = ann.lookup_greeter("eve").await;
        sleep(Duration::from_secs(100)).await;

        cluster.kill("client");
        let limit = Duration::from_secs(30);
        assert!(timeout(limit, of_client.terminated()).await.is_ok());

        ann.membership.leave().await.expect("ann is a member");
        cluster.kill("eve");
        assert!(timeout(limit, of_member.terminated()).await.is_ok());
    });
}
