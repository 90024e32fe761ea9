//! Nodes that meet over ways that take their time.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer};
use greenroom::testkit::{Link, TestCluster, for_seeds, run_cluster};
use tokio::time::{Instant, timeout};

/// From one node to the other.
const LATENCY: Duration = Duration::from_millis(100);

struct Echo;

#[actor(remote = "test/echo@1")]
impl Echo {
    #[message]
    fn echo(&mut self, number: u8) -> u8 {
        number
    }
}

/// Two nodes that don't know each other, each with an actor for control.
async fn start_unconnected_nodes(cluster: &TestCluster, link: Link) -> [Node; 2] {
    let setup = async |system: System, node: NodeBuilder| {
        let node = node.start(&system).await.expect("it starts");
        let echo = system.spawn("echo", || Echo).await;
        node.publish_control("echo", &echo.expect("it starts"));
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
    let echo: ActorRef<EchoMsg> = peer.lookup("echo").await.expect("it is published");
    assert_eq!(echo.echo(7).await.expect("an answer"), 7);
}

#[test]
fn control_actor_is_reachable_immediately_after_connect() {
    for_seeds(0..20, |seed| {
        run_cluster(seed, async |cluster| {
            let [one, _] =
                start_unconnected_nodes(cluster, Link::stream(Duration::ZERO..LATENCY)).await;
            assert_echoes(&one.connect("two").await.expect("it is there")).await;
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
            let mut peer = one.connect("two").await.expect("it is there");
            let elapsed = start.elapsed();
            let changed = timeout(100 * LATENCY, peer.changed()).await;
            changed.expect_err("they have not each taken that of the other");
            assert_echoes(&peer).await;
            elapsed
        })
    };
    assert_eq!(
        connect_time(true),
        connect_time(false),
        "nobody has to call again"
    );
}
