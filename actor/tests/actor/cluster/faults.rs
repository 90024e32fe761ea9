//! What a test does to nodes, and to what lies between them, is what happens.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use greenroom::Phase;
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer, PeerState};
use greenroom::testkit::{Cluster, Link, run_cluster};
use tokio::time::{Instant, sleep};

/// What the clocks of all nodes have struck together, and how many have ended in order.
#[derive(Default)]
struct Seen {
    struck: AtomicU64,
    stopped: AtomicU64,
}

#[derive(Clone)]
struct Clock {
    seen: Arc<Seen>,
    own: u64,
}

const SECOND: Duration = Duration::from_secs(1);

#[actor(remote = "test/clock@1")]
impl Clock {
    #[started]
    fn begin(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let seen = Arc::clone(&self.seen);
        ctx.spawn_task(async move {
            loop {
                sleep(SECOND).await;
                seen.struck.fetch_add(1, Ordering::Relaxed);
            }
        })?;
        Ok(())
    }

    #[message]
    fn strike(&mut self) -> u64 {
        self.own += 1;
        self.own
    }

    #[stopped]
    fn end(&mut self) {
        self.seen.stopped.fetch_add(1, Ordering::Relaxed);
    }
}

/// A node with a clock, and another one that knows it.
struct Pair {
    seen: Arc<Seen>,
    here: Node,
    there: Peer,
    clock: ActorRef<ClockMsg>,
}

impl Pair {
    async fn start(cluster: &Cluster) -> Self {
        let seen = Arc::<Seen>::default();
        let shared = Arc::clone(&seen);
        let tower = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("it starts");
            let clock = Clock {
                seen: Arc::clone(&shared),
                own: 0,
            };
            let clock = system.spawn("clock", move || clock.clone()).await;
            node.publish("clock", &clock.expect("it starts"));
        };
        cluster.start("there", tower).await;
        let here = cluster.start("here", async |system, node| {
            node.start(&system).await.expect("it starts")
        });
        let here = here.await;
        let there = here.connect("there").await.expect("it is there");
        let clock = there.lookup("clock").await.expect("it is published");
        Self {
            seen,
            here,
            there,
            clock,
        }
    }

    fn struck(&self) -> u64 {
        self.seen.struck.load(Ordering::Relaxed)
    }
}

#[test]
fn a_killed_node_does_nothing_more_and_is_another_one_when_it_is_restarted() {
    run_cluster(1, async |cluster| {
        let mut pair = Pair::start(cluster).await;
        assert_eq!(pair.clock.strike().await.expect("an answer"), 1);
        cluster.kill("there");
        let struck = pair.struck();
        assert_eq!(pair.there.changed().await, PeerState::Disconnected);
        sleep(5 * SECOND).await;
        assert_eq!(pair.struck(), struck, "its tasks have ended");
        assert_eq!(pair.seen.stopped.load(Ordering::Relaxed), 0, "no hook runs");

        cluster.restart("there").await;
        assert_eq!(pair.there.changed().await, PeerState::Connected);
        assert!(pair.clock.strike().await.is_err(), "that clock is gone");
        let there = pair.here.connect("there").await.expect("it is there again");
        let clock: ActorRef<ClockMsg> = there.lookup("clock").await.expect("it is published");
        assert_eq!(clock.strike().await.expect("an answer"), 1);
    });
}

#[test]
fn a_paused_node_is_silent_and_goes_on_as_it_was() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        assert_eq!(pair.clock.strike().await.expect("an answer"), 1);
        cluster.pause("there");
        let struck = pair.struck();
        let asked = pair.clock.strike().timeout(3 * SECOND).await;
        assert!(matches!(asked, Err(AskError::Timeout)), "{asked:?}");
        assert_eq!(
            pair.there.state(),
            PeerState::Connected,
            "nobody has hung up"
        );
        assert_eq!(pair.struck(), struck);
        cluster.resume("there");
        assert!(pair.clock.strike().await.expect("an answer") > 1);
        sleep(2 * SECOND).await;
        assert!(pair.struck() > struck);
    });
}

#[test]
fn a_node_that_dies_behind_a_blocked_way_is_only_silent() {
    run_cluster(1, async |cluster| {
        let mut pair = Pair::start(cluster).await;
        cluster.partition("here", "there");
        cluster.kill("there");
        sleep(5 * SECOND).await;
        assert_eq!(pair.there.state(), PeerState::Connected);
        assert_eq!(pair.there.changed().await, PeerState::Disconnected);
        let began = Instant::now();
        assert_eq!(pair.there.changed().await, PeerState::Lost);
        assert_eq!(began.elapsed().as_secs(), 10);
    });
}

#[test]
fn a_blocked_way_holds_what_goes_there_and_lets_through_what_comes_back() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        let clock = pair.clock.clone();
        cluster.set_link("there", "here", Link::stream(SECOND..SECOND));
        let asked = tokio::spawn(async move { clock.strike().await });
        sleep(SECOND / 2).await;
        // The answer is on its way.
        cluster.block("here", "there");
        assert_eq!(asked.await.expect("no panic").expect("an answer"), 1);

        let clock = pair.clock.clone();
        let asked = tokio::spawn(async move { clock.strike().await });
        sleep(3 * SECOND).await;
        assert!(!asked.is_finished());
        cluster.heal("here", "there");
        assert_eq!(asked.await.expect("no panic").expect("an answer"), 2);
    });
}

#[test]
fn a_link_takes_its_time_and_stalls() {
    run_cluster(1, async |cluster| {
        let pair = Pair::start(cluster).await;
        let slow = Link::stream(SECOND..SECOND);
        cluster.set_link("here", "there", slow.clone());
        let began = Instant::now();
        pair.clock.strike().await.expect("an answer");
        assert_eq!(began.elapsed().as_secs(), 1);
        cluster.set_link("here", "there", slow.stalls(1.0, 2 * SECOND..2 * SECOND));
        let began = Instant::now();
        pair.clock.strike().await.expect("an answer");
        assert_eq!(began.elapsed().as_secs(), 3);
    });
}

#[test]
fn a_connection_is_opened_again_by_who_has_connected_last() {
    run_cluster(1, async |cluster| {
        let begin = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await;
            node.expect("it starts")
        };
        let here = cluster.start("here", begin).await;
        let there = cluster.start("there", begin).await;
        there.connect("here").await.expect("it is there");
        // In its next life it calls nobody.
        cluster.restart("there").await;
        let mut there = here.connect("there").await.expect("it is there again");
        for _ in 0..3 {
            cluster.cut("here", "there");
            assert_eq!(there.changed().await, PeerState::Disconnected);
            assert_eq!(there.changed().await, PeerState::Connected);
        }
    });
}

#[test]
fn a_killed_node_runs_no_hook_and_leaves_nothing_in_memory() {
    let ran = Arc::new(AtomicBool::new(false));
    let hook = Arc::clone(&ran);
    run_cluster(1, async move |cluster| {
        let start = async move |system: System, node: NodeBuilder| {
            node.start(&system).await.expect("it starts");
            let ran = Arc::clone(&hook);
            system.on_shutdown(Phase::Close, "store", SECOND, move || async move {
                ran.store(true, Ordering::Relaxed);
            });
        };
        cluster.start("ann", start).await;
        cluster.kill("ann");
    });
    assert!(!ran.load(Ordering::Relaxed));
    assert_eq!(Arc::strong_count(&ran), 1);
}
