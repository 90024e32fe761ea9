//! Nodes that meet over ways that take their time.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer};
use greenroom::testkit::{Cluster, Link, for_seeds, run_cluster};
use tokio::time::{Instant, timeout};

/// From one node to the other.
const HOP: Duration = Duration::from_millis(100);

struct Echo;

#[actor(remote = "test/echo@1")]
impl Echo {
    #[message]
    fn echo(&mut self, number: u8) -> u8 {
        number
    }
}

/// Two nodes that don't know each other, each with an actor for control.
async fn strangers(cluster: &Cluster, link: Link) -> [Node; 2] {
    let start = async |system: System, node: NodeBuilder| {
        let node = node.start(&system).await.expect("it starts");
        let echo = system.spawn("echo", || Echo).await;
        node.publish_control("echo", &echo.expect("it starts"));
        node
    };
    let nodes = [
        cluster.start("one", start).await,
        cluster.start("two", start).await,
    ];
    cluster.set_link("one", "two", link.clone());
    cluster.set_link("two", "one", link);
    nodes
}

async fn echoes(peer: &Peer) {
    let echo: ActorRef<EchoMsg> = peer.lookup("echo").await.expect("it is published");
    assert_eq!(echo.echo(7).await.expect("an answer"), 7);
}

#[test]
fn an_actor_for_control_is_found_as_soon_as_its_node_is() {
    for_seeds(0..20, |seed| {
        run_cluster(seed, async |cluster| {
            let [one, _] = strangers(cluster, Link::stream(Duration::ZERO..HOP)).await;
            echoes(&one.connect("two").await.expect("it is there")).await;
        });
    });
}

#[test]
fn of_connections_that_both_open_at_once_one_stays() {
    let meet = |is_mutual: bool| {
        run_cluster(1, async |cluster| {
            let [one, two] = strangers(cluster, Link::stream(HOP..HOP)).await;
            if is_mutual {
                tokio::spawn(async move { two.connect("one").await });
            }
            let began = Instant::now();
            let mut peer = one.connect("two").await.expect("it is there");
            let took = began.elapsed();
            let changed = timeout(100 * HOP, peer.changed()).await;
            changed.expect_err("they have not each taken that of the other");
            echoes(&peer).await;
            took
        })
    };
    assert_eq!(meet(true), meet(false), "nobody has to call again");
}
