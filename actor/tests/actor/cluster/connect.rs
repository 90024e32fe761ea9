//! Connection setup over links with latency.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer};
use greenroom::testkit::{Link, TestCluster, for_seeds, run_cluster};
use tokio::time::{Instant, timeout};

/// One-way latency between the nodes.
const LATENCY: Duration = Duration::from_millis(100);

struct Echo;

#[actor(remote = "test/echo@1")]
impl Echo {
    #[message]
    fn echo(&mut self, number: u8) -> u8 {
        number
    }
}

/// Starts two unconnected nodes that each publish an `Echo` actor on the control channel.
async fn start_unconnected_nodes(cluster: &TestCluster, link: Link) -> [Node; 2] {
    let setup = async |system: System, node: NodeBuilder| {
        let node = node.start(&system).await.expect("node starts");
        let echo = system.spawn("echo", || Echo).await;
        node.publish_control("echo", &echo.expect("actor starts"));
        node
    };

    let nodes = [
        cluster.start("one", setup).await,
        cluster.start("two", setup).await,
    ];
    cluster.set_link("one", "two", link.clone());
    cluster.set_link("two", "one", link);

    nodes
}

async fn assert_echoes(peer: &Peer) {
    let echo: ActorRef<EchoMsg> = peer.lookup("echo").await.expect("actor is published");
    assert_eq!(echo.echo(7).await.expect("ask succeeds"), 7);
}

#[test]
fn control_actor_is_reachable_immediately_after_connect() {
    for_seeds(0..20, |seed| {
        run_cluster(seed, async |cluster| {
            let [one, _] =
                start_unconnected_nodes(cluster, Link::stream(Duration::ZERO..LATENCY)).await;
            assert_echoes(&one.connect("two").await.expect("peer is reachable")).await;
        });
    });
}

#[test]
fn simultaneous_connect_keeps_one_connection() {
    let connect_time = |is_mutual: bool| {
        run_cluster(1, async |cluster| {
            let [one, two] = start_unconnected_nodes(cluster, Link::stream(LATENCY..LATENCY)).await;
            if is_mutual {
                tokio::spawn(async move { two.connect("one").await });
            }

            let start = Instant::now();
            let mut peer = one.connect("two").await.expect("peer is reachable");
            let elapsed = start.elapsed();
            let changed = timeout(100 * LATENCY, peer.changed()).await;
            changed.expect_err("both nodes keep the same connection");
            assert_echoes(&peer).await;

            elapsed
        })
    };
    assert_eq!(
        connect_time(true),
        connect_time(false),
        "a simultaneous connect should need no retry"
    );
}
