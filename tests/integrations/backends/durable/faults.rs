//! Bursts, poison messages, handoffs and crashes lose, repeat and reorder nothing, and throughput
//! returns to its earlier level.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use greenroom::cluster::Cluster;
use greenroom::durable::{DurableEntities, EntityRef};
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use tokio::time::{sleep, timeout};

use super::nodes::{Nodes, TIMEOUT};
use super::peer::{HUB, Ledger, Peer, PeerCalls as _};
use crate::shop::{VOTERS, start, stop};

/// The keys of the entities under steady load.
const STEADY: Range<u32> = 0..10;
/// The pause after each command. It leaves CPU time unused, so that other tests on the same machine
/// have little effect on the throughput.
const PAUSE: Duration = Duration::from_millis(100);
const WINDOW: Duration = Duration::from_secs(1);
const BURST: u64 = 300;

/// Each fault follows a burst and a poison message from the entity with this key.
const FAULTS: [(u32, Fault); 4] = [
    (100, Fault::BurstOnly),
    (101, Fault::Handoff),
    (102, Fault::NodeCrash),
    (103, Fault::StoreCrash),
];

#[derive(Debug, Clone, Copy)]
enum Fault {
    BurstOnly,
    Handoff,
    NodeCrash,
    StoreCrash,
}

#[derive(Default)]
struct Load {
    completed: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    /// Sends commands to `peer` until the load is stopped, and returns their number.
    async fn run(self: Arc<Self>, peer: EntityRef<Peer>) -> u64 {
        let mut count = 0;
        while !self.is_stopped.load(Relaxed) {
            count += 1;
            let number = peer.publish().timeout(TIMEOUT).await;
            assert_eq!(number, Ok(count), "{peer:?}");
            self.completed.fetch_add(1, Relaxed);
            sleep(PAUSE).await;
        }

        count
    }

    /// Waits for a window in which at least `minimum` commands complete, and returns their number.
    async fn wait_for_throughput(&self, minimum: u64, when: &str) -> u64 {
        let mut counts = Vec::new();
        for _ in 0..TIMEOUT.as_secs() / WINDOW.as_secs() {
            let before = self.completed.load(Relaxed);
            sleep(WINDOW).await;

            match self.completed.load(Relaxed) - before {
                count if count >= minimum => return count,
                count => counts.push(count),
            }
        }

        panic!("expected {minimum} commands in a window {when}, but got {counts:?}");
    }
}

/// A node in the test's process, which hosts no entities and outlives all faults.
struct Client {
    cluster: Cluster,
    peers: DurableEntities<Peer>,
}

impl Client {
    async fn start(nodes: &Nodes) -> Self {
        let cluster = start(Cluster::builder().toml(&nodes.config("client"))).await;
        let peers = timeout(TIMEOUT, cluster.durable_client::<Peer>()).await;
        let peers = peers.expect("the voters start").expect("the store opens");
        Self { cluster, peers }
    }

    async fn ledger(&self, key: u32) -> Ledger {
        let ledger = self.peers.get(&key).ledger().timeout(TIMEOUT);
        ledger.await.expect("the entity replies")
    }

    async fn host(&self, key: u32) -> String {
        let host = self.peers.get(&key).host().timeout(TIMEOUT);
        host.await.expect("the entity replies")
    }

    async fn wait_until_all_voters_host(&self) {
        eventually("each voter hosts entities", async || {
            let hosts = join_all((0..32).map(|key| self.host(key))).await;
            BTreeSet::from_iter(hosts).len() == VOTERS.len()
        })
        .await;
    }

    async fn wait_for_messages(&self, count: u64, when: &str) {
        let have_arrived = async || self.ledger(HUB).await.progress() >= count;
        eventually(&format!("{count} messages arrive {when}"), have_arrived).await;
    }

    /// Checks that the hub has the messages 1 to `sent[key]` of each sender, once and in order.
    async fn check_messages(&self, sent: &BTreeMap<u32, u64>, when: &str) {
        self.wait_for_messages(sent.values().sum(), when).await;
        let runs = sent.iter().map(|(key, count)| (*key, vec![(1, *count)]));
        let expected: BTreeMap<u32, Vec<(u64, u64)>> = runs.collect();
        assert_eq!(self.ledger(HUB).await.received, expected, "{when}");
    }

    async fn check_timers(&self, key: u32) {
        let have_fired = async || self.ledger(key).await.pending_timers.is_empty();
        eventually("all timers have fired", have_fired).await;
        assert_eq!(self.ledger(key).await.repeated_ticks, 0, "entity {key}");
    }

    /// Checks that only the poison messages are parked, and discards them.
    async fn discard_poison(&self) {
        let runtime = self.cluster.entity_runtime().await.expect("the node runs");
        eventually("the poison is parked", async || {
            let parked = runtime.parked(100).await;
            parked.is_ok_and(|parked| parked.len() >= FAULTS.len())
        })
        .await;

        let parked = runtime.parked(100).await.expect("read the store");
        let mut senders: Vec<_> = parked.iter().map(|message| message.from.clone()).collect();
        senders.sort();
        assert_eq!(senders, FAULTS.map(|(key, _)| format!("peers/{key}")));

        for message in &parked {
            assert_eq!(runtime.discard_parked(&message.id).await, Ok(true));
        }

        assert_eq!(runtime.parked(100).await, Ok(Vec::new()));
    }
}

/// Injects each fault, and waits until delivery has caught up and the throughput has returned.
async fn inject_faults(nodes: &mut Nodes, client: &Client, load: &Load) {
    let mut baseline = 0_u64;
    let mut burst_messages = 0;

    // The first window includes the activation of the entities.
    for _ in 0..2 {
        let count = load.wait_for_throughput(STEADY.len() as u64, "at the start");
        baseline = baseline.max(count.await);
    }

    for (key, fault) in FAULTS {
        // The hub's node is the one that has messages on their way to it.
        let victim = client.host(HUB).await;
        let flood = client.peers.get(&key).flood(BURST).timeout(TIMEOUT);
        assert_eq!(flood.await, Ok(()));

        burst_messages += BURST;
        match fault {
            Fault::BurstOnly => {}
            Fault::Handoff => nodes.stop(&victim).await,
            Fault::NodeCrash => nodes.kill(&victim),
            Fault::StoreCrash => nodes.crash_store(),
        }

        if matches!(fault, Fault::Handoff | Fault::NodeCrash) {
            assert_ne!(client.host(HUB).await, victim);
            nodes.start_missing();
        }

        client.wait_until_all_voters_host().await;
        let when = format!("after {fault:?}");
        let sent = load.completed.load(Relaxed) + burst_messages;
        client.wait_for_messages(sent, &when).await;
        load.wait_for_throughput(baseline * 2 / 3, &when).await;
    }

    load.is_stopped.store(true, Relaxed);
}

async fn check(mut nodes: Nodes) {
    let client = Client::start(&nodes).await;
    let load = Arc::new(Load::default());
    client.wait_until_all_voters_host().await;

    // These are tasks, because restarting the database blocks this thread.
    let callers = STEADY.map(|key| tokio::spawn(Arc::clone(&load).run(client.peers.get(&key))));
    let callers = try_join_all(callers);
    let callers = async { callers.await.expect("each command takes effect once") };
    let (counts, ()) = join(callers, inject_faults(&mut nodes, &client, &load)).await;

    let mut sent: BTreeMap<u32, u64> = STEADY.zip(counts).collect();
    sent.extend(FAULTS.map(|(key, _)| (key, BURST)));
    client.check_messages(&sent, "before the poison").await;
    client.discard_poison().await;
    sent.extend(FAULTS.map(|(key, _)| (key, BURST + 1)));
    client.check_messages(&sent, "behind the poison").await;
    join_all(STEADY.map(|key| client.check_timers(key))).await;
    stop(&client.cluster).await;
    nodes.kill_all();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn embedded_entities_recover_from_faults_under_load_slow() {
    check(Nodes::start("127.0.9.1", None)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn postgres_entities_recover_from_faults_under_load_slow() {
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    check(Nodes::start("127.0.9.2", Some(server))).await;
}
