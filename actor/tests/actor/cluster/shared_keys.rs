//! Service keys whose listings are shared between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use greenroom::ServiceKey;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::{TestCluster, run_cluster};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

struct Session;

#[actor(remote = "test/session@1")]
impl Session {
    #[message]
    fn ping(&mut self) {}
}

static SESSIONS: ServiceKey<SessionMsg> = ServiceKey::new("sessions");

/// Starts two connected nodes that share the key.
async fn start(cluster: &TestCluster) -> [System; 2] {
    let setup = async |system: System, node: NodeBuilder| -> (System, Node) {
        let node = node.start(&system).await.expect("node starts");
        node.share(&SESSIONS).await.expect("sharing starts");
        (system, node)
    };

    let (a, node) = cluster.start("a", setup).await;
    let (b, _) = cluster.start("b", setup).await;
    node.connect("b").await.expect("peer is reachable");
    [a, b]
}

async fn register(system: &System, name: &str) -> ActorRef<SessionMsg> {
    let session = system.spawn(name, || Session).await.expect("actor starts");
    assert!(system.receptionist().register(&SESSIONS, &session));
    session
}

fn listed(system: &System) -> Vec<String> {
    let sessions = system.receptionist().find(&SESSIONS);
    let name_of = |session: &ActorRef<_>| session.path().name().to_owned();
    sessions.iter().map(name_of).collect()
}

#[test]
fn one_registration_costs_the_same_bytes_in_a_long_listing() {
    let bytes_for_one_more = |count: usize| {
        run_cluster(1, async |cluster| {
            let [a, b] = start(cluster).await;
            for number in 0..count {
                register(&a, &number.to_string()).await;
            }
            sleep(10 * SECOND).await;

            let bytes = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&bytes);
            cluster.on_send(move |_, _, sent| {
                counter.fetch_add(sent.len(), Ordering::Relaxed);
            });
            register(&a, "last").await;
            sleep(SECOND / 10).await;

            assert_eq!(listed(&b), listed(&a));
            bytes.load(Ordering::Relaxed)
        })
    };

    let short = bytes_for_one_more(10);
    let long = bytes_for_one_more(1_000);
    assert!(long <= 2 * short, "{long} bytes against {short}");
}

#[test]
fn listing_catches_up_after_a_partition() {
    run_cluster(1, async |cluster| {
        let [a, b] = start(cluster).await;
        let leaving = register(&a, "leaving").await;
        register(&a, "staying").await;
        sleep(SECOND).await;
        assert_eq!(listed(&b), ["leaving", "staying"]);

        // The nodes do not lose each other in this time.
        cluster.partition("a", "b");
        a.receptionist().deregister(&SESSIONS, &leaving);
        sleep(2 * SECOND).await;
        cluster.heal_all();
        sleep(5 * SECOND).await;
        assert_eq!(listed(&b), ["staying"]);

        cluster.partition("a", "b");
        register(&a, "late").await;
        sleep(30 * SECOND).await;
        assert!(listed(&b).is_empty());

        cluster.heal_all();
        sleep(30 * SECOND).await;
        assert_eq!(listed(&b), ["staying", "late"]);
    });
}
