//! An address that was given to `connect` is dialed again, until `disconnect`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join;
use greenroom::ServiceKey;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer, PeerState};
use greenroom::testkit::{self, MemoryNetwork, TestCluster, for_seeds, run_cluster};
use greenroom_support::effort;
use tokio::time::sleep;

use crate::support::{ms, secs};

struct Printer;

#[actor(remote = "test/printer@1")]
impl Printer {
    #[message]
    fn is_ready(&mut self) -> bool {
        true
    }
}

static PRINTERS: ServiceKey<PrinterMsg> = ServiceKey::new("printers");

struct Process {
    system: System,
    node: Node,
}

impl Process {
    async fn start(system: System, node: NodeBuilder) -> Self {
        let node = node.start(&system).await.expect("node starts");
        node.share(&PRINTERS).await.expect("sharing starts");
        Self { system, node }
    }

    async fn start_server(system: System, node: NodeBuilder) -> Self {
        let printer = system.spawn_value(Printer).await.expect("actor starts");
        assert!(system.receptionist().register(&PRINTERS, &printer));
        Self::start(system, node).await
    }

    async fn shut_down(&self) {
        self.system.shutdown().await.expect("system shuts down");
    }

    fn peer_names(&self) -> Vec<String> {
        let peers = self.node.peers();
        peers.iter().map(Peer::name).map(str::to_owned).collect()
    }

    async fn assert_finds_a_printer(&self) {
        let printers = self.system.receptionist().find(&PRINTERS);
        assert_eq!(printers.len(), 1, "peers: {:?}", self.node.peers());
        assert!(printers[0].is_ready().await.expect("ask succeeds"));
    }
}

/// Returns a client, and the server that it has connected to.
async fn start_pair(cluster: &TestCluster) -> [Process; 2] {
    let server = cluster.start("server", Process::start_server).await;
    let client = cluster.start("client", Process::start).await;
    let peer = client.node.connect("server").await;
    peer.expect("peer is reachable");

    [client, server]
}

#[test]
fn client_finds_its_server_after_any_restarts() {
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let [client, mut server] = start_pair(cluster).await;
            let mut host = "server".to_owned();
            let choose = |count: u64| client.system.random() % count;

            for round in 0..4 {
                if choose(2) == 0 {
                    server.shut_down().await;
                }
                cluster.kill(&host);

                let name = server.node.name().to_owned();
                if choose(3) == 0 {
                    client.node.mark_down(&name, server.node.generation());
                }

                // The longest outage outlasts the time for which a marked peer is remembered.
                sleep([ms(0), secs(3), secs(30), secs(700)][choose(4) as usize]).await;

                host = format!("host-{round}");
                let name = if choose(2) == 0 { &host } else { &name };
                server = cluster.start_as(&host, name, Process::start_server).await;
                cluster.set_dns("server", &[&host]);

                sleep(secs(20)).await;
                client.assert_finds_a_printer().await;
            }

            // The earlier names are forgotten.
            sleep(secs(610)).await;
            assert_eq!(client.peer_names(), [server.node.name()]);
        });
    });
}

#[test]
fn refused_client_backs_off_and_keeps_trying() {
    run_cluster(1, async |cluster| {
        let [client, server] = start_pair(cluster).await;
        server.shut_down().await;

        let misconfigured =
            async |system, node: NodeBuilder| Process::start(system, node.cluster_name("x")).await;
        cluster.start_as("wrong", "server", misconfigured).await;
        cluster.set_dns("server", &["wrong"]);
        sleep(secs(60)).await;

        let dials = count_dials(cluster);
        sleep(secs(60)).await;
        let dials = dials.load(Ordering::Relaxed);
        assert!((10..=25).contains(&dials), "{dials} dials in a minute");

        let fixed = cluster.start_as("right", "server", Process::start_server);
        fixed.await;
        cluster.set_dns("server", &["right"]);
        sleep(secs(6)).await;
        client.assert_finds_a_printer().await;
    });
}

/// Counts the main connections that the client opens from now on, by their preambles.
fn count_dials(cluster: &TestCluster) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&count);
    cluster.on_send(move |_, _, bytes| {
        if bytes.get(4..11) == Some(b"client ") {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });

    count
}

/// Sweeps the call across the whole time in which the client finds the restarted server.
#[test]
fn disconnect_ends_the_connection_and_the_dialing() {
    for delay in (0..150).step_by(5) {
        run_cluster(1, async |cluster| {
            let [client, server] = start_pair(cluster).await;
            server.shut_down().await;
            cluster.restart("server").await;

            sleep(ms(delay)).await;
            client.node.disconnect("server").await;
            assert!(client.peer_names().is_empty(), "after {delay} ms");

            let dials = count_dials(cluster);
            sleep(secs(20)).await;
            assert_eq!(dials.load(Ordering::Relaxed), 0, "after {delay} ms");
        });
    }
}

#[test]
fn connection_stays_until_its_last_address_is_disconnected() {
    run_cluster(1, async |cluster| {
        let [client, server] = start_pair(cluster).await;
        cluster.set_dns("alias", &["server"]);
        let (first, second) =
            join(client.node.connect("alias"), client.node.connect("alias")).await;
        first.expect("peer is reachable");
        let peer = second.expect("peer is reachable");

        client.node.disconnect("server").await;
        assert_eq!(peer.state(), PeerState::Connected);

        client.node.disconnect("alias").await;
        assert_eq!(peer.state(), PeerState::Left);

        sleep(secs(20)).await;
        assert!(server.peer_names().is_empty());
    });
}

#[test]
fn node_that_has_left_stops_dialing() {
    run_cluster(1, async |cluster| {
        let [client, server] = start_pair(cluster).await;
        server.shut_down().await;
        client.node.leave().await;

        let dials = count_dials(cluster);
        cluster.restart("server").await;
        sleep(secs(20)).await;
        assert_eq!(dials.load(Ordering::Relaxed), 0);
    });
}

#[test]
fn other_addresses_are_not_dialed_again() {
    run_cluster(1, async |cluster| {
        let client = cluster.start("client", Process::start).await;
        let failed = client.node.connect("server").await;
        failed.expect_err("the server has not started");

        let server = cluster.start("server", Process::start_server).await;
        let peer = client.node.connect_to("server", "server").await;
        peer.expect("peer is reachable");

        server.shut_down().await;
        cluster.restart("server").await;
        sleep(secs(20)).await;
        assert!(client.peer_names().is_empty());
    });
}

#[test]
fn oldest_address_without_a_node_is_given_up_at_the_limit() {
    testkit::run(1, async |system| {
        let network = MemoryNetwork::default();
        let builder = |name: &str| Node::builder(name, name).with_network(&network);
        let start = async |name: &str| Process::start(System::new(name), builder(name)).await;
        let client = Process::start(system, builder("client")).await;

        let mut servers = Vec::new();
        for name in ["stays", "first", "second"] {
            servers.push(start(name).await);
            client.node.connect(name).await.expect("peer is reachable");
        }
        servers[1].shut_down().await;
        servers[2].shut_down().await;

        // This is one address too many.
        let _other = start("other").await;
        for number in servers.len()..=Node::MAX_PEERS {
            let alias = format!("alias-{number}");
            network.set_dns(&alias, &["other"]);
            client.node.connect(alias).await.expect("peer is reachable");
        }

        servers[0].shut_down().await;
        for name in ["stays", "first", "second"] {
            servers.push(start(name).await);
        }

        sleep(secs(6)).await;
        assert_eq!(client.peer_names(), ["other", "second", "stays"]);
    });
}
