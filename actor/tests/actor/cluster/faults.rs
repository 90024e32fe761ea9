//! Fault injection in `TestCluster`: kills, pauses, partitions, latency and connection resets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use greenroom::ShutdownPhase;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer, PeerState};
use greenroom::testkit::{Link, TestCluster, run_cluster};
use tokio::time::{Instant, sleep};

/// Ticks and `stopped` hook calls, summed over all `Clock` instances.
#[derive(Default)]
struct Counters {
    ticks: AtomicU64,
    stopped: AtomicU64,
}

#[derive(Clone)]
struct Clock {
    counters: Arc<Counters>,
    count: u64,
}

const SECOND: Duration = Duration::from_secs(1);

#[actor(remote = "test/clock@1")]
impl Clock {
    #[started]
    fn on_start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let counters = Arc::clone(&self.counters);
        ctx.spawn_task(async move {
            loop {
                sleep(SECOND).await;
                counters.ticks.fetch_add(1, Ordering::Relaxed);
            }
        })?;

        Ok(())
    }

    #[message]
    fn increment(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[stopped]
    fn on_stop(&mut self) {
        self.counters.stopped.fetch_add(1, Ordering::Relaxed);
    }
}

/// A remote node that runs a `Clock`, and a local node connected to it.
struct Pair {
    counters: Arc<Counters>,
    local: Node,
    peer: Peer,
    clock: ActorRef<ClockMsg>,
}

impl Pair {
    async fn start(cluster: &TestCluster) -> Self {
        let counters = Arc::<Counters>::default();
        let shared = Arc::clone(&counters);
        let setup = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("node starts");
            let clock = Clock {
                counters: Arc::clone(&shared),
                count: 0,
            };
            let clock = system.spawn("clock", move || clock.clone()).await;
            node.publish("clock", &clock.expect("actor starts"));
        };

        cluster.start("there", setup).await;
        let local = cluster.start("here", async |system, node| {
            node.start(&system).await.expect("node starts")
        });

        let local = local.await;
        let peer = local.connect("there").await.expect("peer is reachable");
        let clock = peer.lookup("clock").await.expect("actor is published");
        Self {
            counters,
            local,
            peer,
            clock,
        }
    }

    fn ticks(&self) -> u64 {
        self.counters.ticks.load(Ordering::Relaxed)
    }
}

#[test]
fn killed_node_stops_running_and_restarts_as_new_generation() {
    run_cluster(1, async |cluster| {
        let mut pair = Pair::start(cluster).await;
        assert_eq!(pair.clock.increment().await.expect("ask succeeds"), 1);

        cluster.kill("there");
        let ticks = pair.ticks();
        assert_eq!(pair.peer.changed().await, PeerState::Disconnected);

        sleep(5 * SECOND).await;
        assert_eq!(pair.ticks(), ticks, "tasks of a killed node should stop");
        assert_eq!(
            pair.counters.stopped.load(Ordering::Relaxed),
            0,
            "a kill should not run the `stopped` hook"
        );

        cluster.restart("there").await;
        assert_eq!(pair.peer.changed().await, PeerState::Connected);
        assert!(
            pair.clock.increment().await.is_err(),
            "old ref should be dead"
        );

        let peer = pair
            .local
            .connect("there")
            .await
            .expect("restarted peer is reachable");
        let clock: ActorRef<ClockMsg> = peer.lookup("clock").await.expect("actor is published");
        assert_eq!(clock.increment().await.expect("ask succeeds"), 1);
    });
}

#[test]
fn paused_node_is_unresponsive_and_resumes_with_its_state() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        assert_eq!(pair.clock.increment().await.expect("ask succeeds"), 1);

        cluster.pause("there");
        let ticks = pair.ticks();
        let response = pair.clock.increment().timeout(3 * SECOND).await;
        assert!(matches!(response, Err(AskError::Timeout)), "{response:?}");
        assert_eq!(
            pair.peer.state(),
            PeerState::Connected,
            "a pause should not close the connection"
        );
        assert_eq!(pair.ticks(), ticks);

        cluster.resume("there");
        assert!(pair.clock.increment().await.expect("ask succeeds") > 1);

        sleep(2 * SECOND).await;
        assert!(pair.ticks() > ticks);
    });
}

#[test]
fn node_killed_behind_partition_is_detected_only_by_timeout() {
    run_cluster(1, async |cluster| {
        let mut pair = Pair::start(cluster).await;
        cluster.partition("here", "there");
        cluster.kill("there");
        sleep(5 * SECOND).await;
        assert_eq!(pair.peer.state(), PeerState::Connected);
        assert_eq!(pair.peer.changed().await, PeerState::Disconnected);

        let start = Instant::now();
        assert_eq!(pair.peer.changed().await, PeerState::Lost);
        assert_eq!(start.elapsed().as_secs(), 10);
    });
}

#[test]
fn one_way_block_holds_outbound_traffic_and_passes_inbound() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        let clock = pair.clock.clone();
        cluster.set_link("there", "here", Link::stream(SECOND..SECOND));

        let response = tokio::spawn(async move { clock.increment().await });
        sleep(SECOND / 2).await;

        // The request has arrived and the reply is in flight.
        cluster.block("here", "there");
        assert_eq!(response.await.expect("no panic").expect("ask succeeds"), 1);

        let clock = pair.clock.clone();
        let response = tokio::spawn(async move { clock.increment().await });
        sleep(3 * SECOND).await;
        assert!(!response.is_finished());

        cluster.heal("here", "there");
        assert_eq!(response.await.expect("no panic").expect("ask succeeds"), 2);
    });
}

#[test]
fn link_applies_latency_and_stalls() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        let slow = Link::stream(SECOND..SECOND);
        cluster.set_link("here", "there", slow.clone());

        let start = Instant::now();
        pair.clock.increment().await.expect("ask succeeds");
        assert_eq!(start.elapsed().as_secs(), 1);

        cluster.set_link("here", "there", slow.stalls(1.0, 2 * SECOND..2 * SECOND));
        let start = Instant::now();
        pair.clock.increment().await.expect("ask succeeds");
        assert_eq!(start.elapsed().as_secs(), 3);
    });
}

#[test]
fn node_that_connected_last_reconnects() {
    run_cluster(1, async |cluster| {
        let setup = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await;
            node.expect("node starts")
        };
        let local = cluster.start("here", setup).await;
        let remote = cluster.start("there", setup).await;
        remote.connect("here").await.expect("peer is reachable");

        // The new generation of "there" does not dial, so "here" has to reconnect.
        cluster.restart("there").await;
        let mut peer = local.connect("there").await.expect("peer is reachable");
        for _ in 0..3 {
            cluster.reset_connections("here", "there");
            assert_eq!(peer.changed().await, PeerState::Disconnected);
            assert_eq!(peer.changed().await, PeerState::Connected);
        }
    });
}

#[test]
fn killed_node_runs_no_shutdown_hook_and_leaks_nothing() {
    let ran = Arc::new(AtomicBool::new(false));
    let hook = Arc::clone(&ran);
    run_cluster(1, async move |cluster| {
        let setup = async move |system: System, node: NodeBuilder| {
            node.start(&system).await.expect("node starts");
            let ran = Arc::clone(&hook);
            system.on_shutdown(ShutdownPhase::Close, "store", SECOND, move || async move {
                ran.store(true, Ordering::Relaxed);
            });
        };
        cluster.start("ann", setup).await;
        cluster.kill("ann");
    });
    assert!(!ran.load(Ordering::Relaxed));
    assert_eq!(Arc::strong_count(&ran), 1);
}
